"""The commands. Every ClusterTask in a module here is one: nothing has to be registered."""
