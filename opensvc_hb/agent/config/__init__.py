"""The syntax of a service's file: sections, keywords, scopes, and edits of the text."""
