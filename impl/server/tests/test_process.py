"""A support bundle has no secret that hides in a URL."""

from unittest.mock import MagicMock

from impl.server.process import ServerProcess


def test_urls_are_cut_down_to_their_hosts() -> None:
    urls = ["redis://user:p@ss@db:6379/0", "https://hooks.example/T0/token?key=1", "http://[::1]:80?token=1"]
    found = (
        ServerProcess({"urls": urls}, MagicMock(), MagicMock(), MagicMock(), int, list, MagicMock(), bool)
        .diagnostics()
        .configuration
    )
    assert found == {"urls": ["redis://db:6379", "https://hooks.example", "http://[::1]:80"]}
