"""The procedures of `update`."""
