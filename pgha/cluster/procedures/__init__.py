"""What a method of `Cluster` does: it observes, plans and carries out. One module a command."""
