"""The tier in the origin: immutable runs of versions, and the manifest that lists the live ones."""
