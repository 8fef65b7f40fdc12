"""What monitoring systems read: health checks, metrics and spans."""
