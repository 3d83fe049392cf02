"""Decides what `update` does, and when it goes back. Does no I/O."""
