"""`make search` writes a test module into this folder for each failure. Every test here belongs to the gate."""

import pytest


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.gate)
