"""The plans that make a cluster: empty, from a backup, or from another server. Pure."""
