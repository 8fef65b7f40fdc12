"""The configuration. Each setting is declared once, as a field of a section (`schema.py` explains how).

`settings.py` has the root, and `cluster`, `storage`, `apis`, `monitoring`, `limits` and `tls` have the sections.
`file.py` loads a file. This package imports nothing that uses settings.
"""
