"""Tests on several Docker hosts: the lab's (docs/guides/lab.md)."""
