"""`init --from` on a node: copy another server's databases, or follow that server."""
