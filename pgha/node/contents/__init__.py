"""Checks of what applications keep in this node's databases, and guards against its faults."""
