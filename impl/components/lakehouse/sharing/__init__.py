"""The data behind Delta Sharing: shares, recipients, and the version history of a shared table."""
