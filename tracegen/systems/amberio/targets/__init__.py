"""What `tracegen sim` can simulate of Amberio."""
