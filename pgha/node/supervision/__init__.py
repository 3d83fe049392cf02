"""Keeps long-running processes running, in a node's container and in a pooler's."""
