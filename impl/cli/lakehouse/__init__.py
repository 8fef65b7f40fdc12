"""The commands for tables and for Delta Sharing."""
