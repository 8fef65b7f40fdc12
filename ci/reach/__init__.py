"""A measurement of how much of the server the harness exercises, in behaviours and in statements.

`make reach` prints the figures, and fails if they are below the required levels.
"""
