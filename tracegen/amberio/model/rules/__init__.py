"""The model's rules, one for each operation (see `request.py`), and its background jobs. `table.py` lists them."""
