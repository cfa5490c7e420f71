"""The states, epochs and promises that a daemon must still know after a kill or a power cut."""
