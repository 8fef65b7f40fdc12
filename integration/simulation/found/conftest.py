"""A pytest hook that marks every test in this folder as `gate`.

`make search` writes a regression test module into this folder for each failure that it finds.
"""

import pytest


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.gate)
