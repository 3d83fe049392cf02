"""The logs of all nodes as one stream, and a report without secrets."""
