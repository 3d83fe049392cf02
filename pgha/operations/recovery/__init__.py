"""The plans that bring a node back. Pure."""
