"""The concurrent workloads of a scenario, and their final checks. `suite.py` lists them."""
