"""The short form of each alarm: what is wrong, what follows for the service, and one next step."""
