"""The one record for "something is wrong", its words, and the forms in which it travels."""
