"""Plans for the databases of applications, and for the rights of roles in them.

They run psql in the primary's container and no verb of their own, so they work with every image.
"""
