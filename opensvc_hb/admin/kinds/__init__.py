"""One module for each kind of application or disk. `base.py` is the interface, and `table.py` lists them."""
