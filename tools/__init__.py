"""Programs for developers; they are not installed."""
