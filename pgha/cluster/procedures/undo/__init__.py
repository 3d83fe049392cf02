"""`changes` and `undo`, and the helper container that they share with `db.dump --at`."""
