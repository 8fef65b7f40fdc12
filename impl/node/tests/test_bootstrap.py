"""An uninitialised node chooses its disk generation from the reports of its peers and from its own disks."""

from pathlib import Path

import pytest

from impl.base.errors import ConfigError
from impl.base.model import ReplicaSet
from impl.cluster.handshake import NodeIdentity
from impl.node.startup.bootstrap import begin_disk_generation, begin_first_disk_generation
from impl.node.topology import Topology
from impl.storage.disk_labels import ConfiguredDisk
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.sqlite.engine import Sqlite
from impl.storage.store import Store
from impl.storage.tests.rig import store_on

OURS, OTHERS = ReplicaSet(("n1", "n2", "n3"), 2), ReplicaSet(("n2", "n3", "n4"), 2)
GROUPS = (OURS, OTHERS, OURS, OURS)
TOPOLOGY = Topology(NodeIdentity("n1", 0, "c0ffee"), ("n1", "n2", "n3", "n4"), GROUPS)


@pytest.mark.parametrize(
    ("reported", "disk_generation", "behind"),
    [((), 1, ()), ((0, 0), 1, ()), ((0, 1), 2, (0, 1, 2, 3)), ((4, 3), 5, (0, 1, 2, 3))],
)
def test_an_empty_disk_gets_the_next_disk_generation_and_must_catch_up_on_its_slots(
    tmp_path: Path, reported: tuple[int, ...], disk_generation: int, behind: tuple[int, ...]
) -> None:
    store = store_on(Sqlite(tmp_path / "registers.db"), 0)
    begin_disk_generation(store, TOPOLOGY, reported)
    assert (store.records.disk_generation, store.disks.behind) == (disk_generation, frozenset(behind))
    store.abandon()


def test_the_disks_of_a_used_node_cannot_be_declared_new(tmp_path: Path) -> None:
    store = store_on(Sqlite(tmp_path / "registers.db"), 0)
    begin_first_disk_generation(store, "n1")
    with pytest.raises(ConfigError, match="start without --init"):
        begin_first_disk_generation(store, "n1")
    store.abandon()


def test_a_new_disk_gets_a_disk_generation_above_the_other_disks_of_its_node(
    tmp_path: Path,
) -> None:
    configured = [ConfiguredDisk(tmp_path / name, 1.0) for name in ("a", "b")]
    for place in configured:
        place.path.mkdir()

    def opened() -> tuple[Store, list[DataDisk]]:
        options = StoreOptions("n1", 0, len(GROUPS))
        stores = [DataDisk(Sqlite(place.path / "registers.db"), options) for place in configured]
        return Store(stores, options), stores

    node, stores = opened()
    node.records.initialise(3, ())
    for store in stores:
        store.abandon()
    (configured[1].path / "registers.db").rename(tmp_path / "lost")
    node, stores = opened()
    lost = frozenset(slot for slot in (0, 1, 2, 3) if node.records.is_lost(slot))
    begin_disk_generation(node, TOPOLOGY, (1, 0))
    assert (node.records.disk_generation, node.disks.behind) == (4, lost)
    for store in stores:
        store.abandon()
