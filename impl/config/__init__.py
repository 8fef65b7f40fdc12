"""The configuration. Each setting is declared once, as a field of a section (`schema.py` explains how).

`settings.py` has the root, and `cluster`, `storage`, `apis`, `monitoring`, `limits` and `tls` have the sections.
Components declare further sections, so a file is loaded by impl/server/config_file.py, which knows them all.
This package imports nothing that uses settings.
"""
