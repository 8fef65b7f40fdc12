"""The toy system, whose files `tracegen new-system` copies."""
