"""The choice of an entry's short form: what is wrong, what follows for the service, and one next step."""
