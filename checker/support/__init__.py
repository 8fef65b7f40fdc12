"""What knows nothing of checking: the terminal, signals, installed files, untrusted input, and a Dask cluster."""
