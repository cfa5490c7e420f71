"""The one writer of each record in `Instance`: pending stop, next start, disk loss and health."""
