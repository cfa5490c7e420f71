"""The event journal: its format, its writer and its reader."""
