"""The monitor: a process beside the agent that judges the cluster, and tells people."""
