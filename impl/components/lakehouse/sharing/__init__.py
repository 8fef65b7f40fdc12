"""What Delta Sharing serves: shares, recipients, and the history of a shared table."""
