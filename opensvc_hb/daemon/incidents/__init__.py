"""The messages for a person: one for an incident of the cluster, and one for its end."""
