"""The running PostgreSQL server: its processes, settings, roles and slots."""
