"""The cluster's master keys, which seal small secrets: the data keys of objects, and credentials."""
