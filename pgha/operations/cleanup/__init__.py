"""`destroy` and `prune`: the commands that delete. Pure."""
