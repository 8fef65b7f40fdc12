"""The log warns operators if other machines can access a node without credentials."""

import pytest

from impl.config.apis import anonymous_access, is_loopback


@pytest.mark.parametrize(
    ("host", "expected"),
    [("127.0.0.1", True), ("127.9.9.9", True), ("::1", True), ("localhost", True),
     ("0.0.0.0", False), ("::", False), ("10.0.0.1", False), ("node.example", False)],
)  # fmt: skip
def test_only_this_machine_reaches_its_loopback_addresses(host: str, expected: bool) -> None:
    assert is_loopback(host) is expected


def test_a_node_that_outsiders_reach_names_the_addresses_and_the_sections_that_open_it() -> None:
    is_exposed, text = anonymous_access(
        ["native", "s3"], [("127.0.0.1", "127.0.0.1:8080"), ("0.0.0.0", "0.0.0.0:8443")]
    )
    assert is_exposed and "native.anonymous and s3.anonymous" in text and "0.0.0.0:8443" in text
    assert "127.0.0.1" not in text
    assert not anonymous_access(["native"], [("127.0.0.1", "127.0.0.1:8080")])[0]
