"""Accidents for `changes` and `undo`. These modules also run in a node's image."""
