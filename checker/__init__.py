"""Checks whether what a system did is a behaviour of its spec. Knows no protocol: see spec/ and trace/manifest.py."""
