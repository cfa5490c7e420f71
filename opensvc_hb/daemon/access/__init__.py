"""Which client of the control socket may read, and which may give commands."""
