"""The configuration in force: read from the files, checked, joined with the services, and read again."""
