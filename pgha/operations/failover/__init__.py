"""The plans that move the primary: a switchover, or a promotion. Pure."""
