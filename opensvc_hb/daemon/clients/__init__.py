"""Tells clients that only wait that their service has moved. Their addresses are kept only in memory."""
