"""`db.load` on the primary: runs a dump in the staging database."""
