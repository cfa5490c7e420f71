"""Links through slots on a shared disk."""
