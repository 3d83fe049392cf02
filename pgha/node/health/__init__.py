"""The health checker: a process on each node that tests what applications depend on."""
