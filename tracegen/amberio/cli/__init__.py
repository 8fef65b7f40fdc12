"""The commands of `tracegen` that exist only for Amberio."""
