"""Statuses, as numbers and as words."""

UP, DOWN, WARN, NA = 0, 1, 2, 3
WORDS = {UP: "up", DOWN: "down", WARN: "warn", NA: "n/a"}


def colorize_status(status, lpad=10):
    return WORDS.get(status, status).ljust(lpad)
