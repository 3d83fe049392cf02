"""Plans `rotate`, and lists what it leaves to a person. Does no I/O."""
