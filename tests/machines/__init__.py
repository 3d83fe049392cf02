"""Tests on emulated machines with Debian's own kernel: `bin/test --part machines`."""
