"""The certificates of a cluster's nodes."""
