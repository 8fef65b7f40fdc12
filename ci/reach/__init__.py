"""How much of the product the harness reaches: `make reach` prints it, and fails below the required figures."""
