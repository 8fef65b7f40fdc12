"""The interfaces for monitoring systems: health checks, metrics and spans."""
