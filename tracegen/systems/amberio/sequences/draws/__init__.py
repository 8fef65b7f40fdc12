"""Draws the parameters of each operation. Pure, given a random generator; `generator.py` chooses among them."""
