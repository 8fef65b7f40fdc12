"""The commands of `tracegen` that exist only for Amberio. `table.py` lists them."""
