"""What pgha tells people: errors, problems, advice, and their formatting.

Both halves use these modules, and they import nothing else of pgha.
"""
