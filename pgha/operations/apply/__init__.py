"""The plans of `apply` and `restart`. Pure."""
