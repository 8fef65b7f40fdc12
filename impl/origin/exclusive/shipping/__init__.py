"""Takes writes for an exclusive origin, and ships them there in order."""
