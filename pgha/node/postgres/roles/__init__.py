"""A node becomes the primary, a standby or the witness."""
