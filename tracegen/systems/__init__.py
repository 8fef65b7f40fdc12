"""The plug-ins that come with the harness, and how any plug-in is found.

`tracegen/core/system.py` is what a plug-in implements, and `declared.py` implements it from a TOML file.
"""
