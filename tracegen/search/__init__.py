"""Searches for failing runs, and reduces them: seeds, coverage guidance, soak tests and shrinking."""
