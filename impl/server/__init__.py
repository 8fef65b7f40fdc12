"""The composition root (server.py, services.py), and the program `python -m impl.server` that runs it (main.py)."""
