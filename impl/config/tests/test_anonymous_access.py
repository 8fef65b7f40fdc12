"""Other machines can access a node without credentials only with consent, and the log then warns of it."""

import pytest

from impl.base.errors import ConfigError
from impl.config.apis import anonymous_access, is_loopback
from impl.config.cluster import NodeSettings
from impl.config.source import Errors
from impl.server.config_file import examine
from impl.server.configuration import check_files

LISTENERS = [name for name in NodeSettings.__struct_fields__ if name.endswith("bind_addr") and name != "peer_bind_addr"]
"""The addresses for clients. The port for peers serves no objects, and its other APIs cannot be opened."""


@pytest.mark.parametrize("api", ["s3", "native"])
@pytest.mark.parametrize("listener", LISTENERS)
def test_no_listener_serves_other_machines_without_credentials_or_consent(listener: str, api: str) -> None:
    protocol = listener.removesuffix("_bind_addr")
    opened = (
        {"volumes": {"anonymous": [protocol]}} if protocol in ("nbd", "iscsi", "nvme") else {api: {"anonymous": True}}
    )

    def start(host: str, sections: dict[str, object]) -> None:
        node = {"node_id": "n1", "bind_addr": "127.0.0.1:1", listener: f"{host}:2"}
        check_files(examine({"initial_cluster": {"nodes": [node]}, **sections}, {}, "config")[0], Errors("config"))

    start("0.0.0.0", {})
    start("127.0.0.1", {**opened})
    start("0.0.0.0", {**opened, "access": {"anonymous_from_network": True}})
    with pytest.raises(ConfigError, match=f"{listener} of n1 is 0.0.0.0:2, where `anonymous`"):
        start("0.0.0.0", {**opened})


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
