"""Programs that are sent along with a command, so that they work with the image of any release.

They use the standard library, and import one another by relative imports. `sending.py` sends them.
"""
