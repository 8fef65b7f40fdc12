"""Moves a bucket's objects when its origin is attached, changed or detached."""
