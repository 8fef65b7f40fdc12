"""Moves objects to the archive and back."""
