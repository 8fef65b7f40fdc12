"""Moves objects to the origin and back."""
