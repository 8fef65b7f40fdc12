"""What exists in a warehouse, and who may use it. Every node imports this, so it must not import `formats`."""
