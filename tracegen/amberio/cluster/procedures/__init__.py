"""The procedures of the operator's manual (`operator.py`), and scripts that change the membership (`script.py`)."""
