"""One rule for each operation (`request.py`), and the background jobs. `table.py` lists them."""
