"""`rotate` and `passwords`: replace the secrets that pgha has made."""
