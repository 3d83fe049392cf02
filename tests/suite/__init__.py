"""What `bin/test` needs for long runs: which tests a change concerns, results and durations."""
