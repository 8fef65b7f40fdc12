"""The tier in the archive: immutable runs of versions, and the manifest that names those which count."""
