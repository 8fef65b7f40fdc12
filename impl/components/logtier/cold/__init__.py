"""The tier in the archive: immutable runs of versions, and the manifest that lists the live ones."""
