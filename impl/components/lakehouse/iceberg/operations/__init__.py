"""The handlers of the REST catalog. `call.py` shows how one is declared."""
