"""Reads a cluster's past from its backups, in a helper container: docs/internals/undo.md."""
