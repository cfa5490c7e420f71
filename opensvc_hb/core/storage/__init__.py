"""Decisions about reserved and replicated disks."""
