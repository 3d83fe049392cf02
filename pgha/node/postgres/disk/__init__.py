"""The node's data directory, WAL and archive, as files."""
