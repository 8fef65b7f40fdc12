"""`quickstart` writes its files once, atomically, and only if the node could serve from them."""

import socket
from pathlib import Path

import pytest

from impl.base.errors import ConfigError
from impl.config.cluster import Replication
from impl.server.configuration import wanted_cluster
from impl.server.quickstart import QuickstartOptions, greeting, outlook, prepare


def test_two_servers_find_a_port_each_and_keep_it(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        first = prepare(tmp_path / "a b$'\"", QuickstartOptions())
        port = first.settings.nodes[0].bind_addr.port
        with pytest.raises(ConfigError, match=r"--port is .* in use"):
            prepare(tmp_path / "b", QuickstartOptions(port=taken.getsockname()[1]))
        with socket.create_server(("127.0.0.1", port)):
            assert prepare(tmp_path / "c", QuickstartOptions()).settings.nodes[0].bind_addr.port > port
            assert prepare(tmp_path / "a b$'\"", QuickstartOptions()) == first


def test_two_trial_clusters_have_different_ids(tmp_path: Path) -> None:
    first, second = (wanted_cluster(prepare(tmp_path / name, QuickstartOptions()).settings) for name in "ab")
    assert first != second


REFUSED = (
    QuickstartOptions(port=0),
    QuickstartOptions(port=65534, nodes=3),
    QuickstartOptions(port=70_000),
    QuickstartOptions(host="192.0.2.1"),
    QuickstartOptions(host="x y"),
)


@pytest.mark.parametrize("wanted", REFUSED)
def test_a_refused_option_leaves_nothing_behind_that_the_next_start_would_trip_over(
    tmp_path: Path, wanted: QuickstartOptions
) -> None:
    with pytest.raises(ConfigError, match=r"--(port|host) is"):
        prepare(tmp_path, wanted)
    assert len(prepare(tmp_path, QuickstartOptions(nodes=2)).settings.nodes) == 2


def test_a_moved_directory_is_refused_until_its_paths_are_corrected(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    prepare(old, QuickstartOptions()).settings.nodes[0].disks[0].path.mkdir()
    file = old.rename(new) / "config.yaml"
    with pytest.raises(ConfigError, match="moved or copied"):
        prepare(new, QuickstartOptions())
    file.write_text(file.read_text().replace(str(old), str(new)))
    old.symlink_to(new)
    assert prepare(old, QuickstartOptions()).settings == prepare(new, QuickstartOptions()).settings


def test_the_greeting_reflects_edits_to_the_keys_file(tmp_path: Path) -> None:
    place = prepare(tmp_path, QuickstartOptions(host="0.0.0.0"))
    assert "--endpoint-url http://127.0.0.1:" in greeting(place)
    (tmp_path / "keys.yaml").write_text("keys: [{access_key_id: AKIA, secret: not-for-root}]")
    assert "aws" not in greeting(place) and "not-for-root" not in greeting(place)


@pytest.mark.parametrize(
    ("running", "nodes", "write_quorum", "consequence"),
    [
        (2, 3, 2, "the others keep running"),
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
