"""`quickstart` writes its files once, atomically, and only if the node could serve from them."""

import socket
from pathlib import Path

import pytest

from impl.config.cluster import Replication
from impl.errors import ConfigError
from impl.server.local_cluster import outlook
from impl.server.quickstart import Wanted, greeting, prepare


def test_two_servers_find_a_port_each_and_keep_it(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        first = prepare(tmp_path / "a b$'\"", Wanted())
        port = first.settings.nodes[0].bind_addr.port
        with pytest.raises(ConfigError, match=r"--port is .* in use"):
            prepare(tmp_path / "b", Wanted(port=taken.getsockname()[1]))
        with socket.create_server(("127.0.0.1", port)):
            assert prepare(tmp_path / "c", Wanted()).settings.nodes[0].bind_addr.port > port
            assert prepare(tmp_path / "a b$'\"", Wanted()) == first


REFUSED = (
    Wanted(port=0), Wanted(port=65534, nodes=3), Wanted(port=70_000), Wanted(host="192.0.2.1"), Wanted(host="x y")
)  # fmt: skip


@pytest.mark.parametrize("wanted", REFUSED)
def test_a_refused_option_leaves_nothing_behind_that_the_next_start_would_trip_over(
    tmp_path: Path, wanted: Wanted
) -> None:
    with pytest.raises(ConfigError, match=r"--(port|host) is"):
        prepare(tmp_path, wanted)
    assert len(prepare(tmp_path, Wanted(nodes=2)).settings.nodes) == 2


def test_the_greeting_follows_what_was_edited(tmp_path: Path) -> None:
    place = prepare(tmp_path, Wanted(host="0.0.0.0"))
    assert "--endpoint-url http://127.0.0.1:" in greeting(place)
    (tmp_path / "keys.yaml").write_text("keys: [{access_key_id: AKIA, secret: not-for-root}]")
    assert "aws" not in greeting(place) and "not-for-root" not in greeting(place)


@pytest.mark.parametrize(
    ("running", "nodes", "write_quorum", "consequence"),
    [
        (2, 3, 2, "the others go on"),
        (1, 3, 2, "no quorum is left: nothing can be read or written until one is started again"),
        (1, 2, 2, "no quorum is left: nothing can be written until one is started again"),
        (2, 5, 2, "no quorum is left: some objects cannot be read or written until 2 are started again"),
        (0, 3, 2, "no node is left"),
    ],
)
def test_the_report_of_a_dead_node_names_what_the_others_can_still_do(
    running: int, nodes: int, write_quorum: int, consequence: str
) -> None:
    assert outlook(running, nodes, Replication(min(3, nodes), write_quorum)) == consequence
