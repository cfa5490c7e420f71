"""Parsers for the text that people write: files, values and arguments."""
