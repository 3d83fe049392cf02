"""`db.…`: the databases of applications."""
