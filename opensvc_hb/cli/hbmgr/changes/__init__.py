"""The options, questions and output of the commands that change a cluster. `admin` does their work."""
