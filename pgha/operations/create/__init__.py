"""The plans that make a cluster: empty, or from another server. Pure."""
