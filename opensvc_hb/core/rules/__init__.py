"""The decision tables. Each row has an ID and a sentence; `table.py` has the rows in their order."""
