"""Pins, which keep all objects below a prefix readable without the origin. Begin with `maintainer.py`."""
