"""The declarations of all core settings. Each setting is a field of a section, as `schema.py` explains.

`settings.py` has the root of the configuration. The sections are in `cluster`, `storage`, `tiers`, `recovery`, `apis`,
`monitoring`, `limits` and `tls`. Components declare further sections, so a file is loaded by
impl/server/config_file.py, which knows them all. This package imports nothing that uses settings.
"""
