"""Constructed traces of a slot that moves from n3 to n4. TLC refuses those in which a node neglects a duty."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from checker.trace import slots
from checker.trace.behaviours import behaviours_of, read_traces
from impl.base.model import kept_path, slot_of, version_path
from integration.traces.recombination import MANIFEST, MEMBERSHIP, TraceEntry, write
from integration.traces.test_pieces import Checked, replayed
from integration.traces.tiering_traces import NODES, A, Node, TraceBuilder, group

EVERY_NODE: Final = (*NODES, "n4")
TARGET: Final = ("n1", "n2", "n4")
ANNOUNCED, MOVING, FINISHED = 1, 2, 3


class MoveBuilder(TraceBuilder):
    """A builder of a trace that begins with all four nodes in the epoch before the move."""

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self.nodes["n4"] = Node()
        for node in EVERY_NODE:
            self.enter(node, ANNOUNCED)

    def enter(self, node: str, epoch: int, **instead: Any) -> TraceEntry:
        view = {
            "move": MOVING if epoch == MOVING else 0,
            "source": TARGET if epoch > MOVING else NODES,
            "target": NODES if epoch < MOVING else TARGET,
            "source_quorum": 2,
            "target_quorum": 2,
        }
        return self.add(node, "Enter", epoch=epoch, founders=NODES, serving=EVERY_NODE, first="n1", **view | instead)

    def count_fences(self, counted: Sequence[str] = ("n1", "n2"), kept: int = MOVING) -> TraceEntry:
        """Add events in which the nodes in `counted` tell n4 that they have the epoch `kept` on their disks."""
        fences = [self.add(node, "FenceMove", epoch=kept) for node in counted]
        return self.add("n4", "CountFences", *fences, move=MOVING, counted=counted)

    def begin_move(self) -> None:
        for node in EVERY_NODE:
            self.enter(node, MOVING)

    def receive(self) -> TraceEntry:
        return self.add("n4", "Receive", move=MOVING)


def refused_events(folder: Path, builders: Sequence[MoveBuilder]) -> dict[str, str]:
    """Replay the traces as one run, and return the id of the refused event of each path that has one."""
    traces = read_traces(write(folder, [(each.path, each.behaviour()) for each in builders], EVERY_NODE), MEMBERSHIP)
    checked = Checked({})
    replayed(traces, behaviours_of(traces, MEMBERSHIP), checked, MEMBERSHIP)
    return checked.refused


@pytest.mark.deep
def test_a_move_finishes_only_after_its_copies_and_answers_count_only_in_their_epoch(tmp_path: Path) -> None:
    builders = [MoveBuilder(path) for path in ("valid", "early", "skipping", "reader", "writer", "dissenting")]
    valid, early, skipping, reader, writer, dissenting = builders
    for trace in builders:
        trace.read("n1")
        trace.enter("n2", MOVING)
        trace.enter("n4", MOVING)
    wrong = {
        early.path: early.enter("n4", FINISHED),
        skipping.path: skipping.enter("n3", FINISHED),
        reader.path: reader.read("n1"),
        writer.path: writer.write(A),
    }
    for trace in (valid, early):
        trace.enter("n1", MOVING)
        trace.count_fences()
        trace.receive()
    valid.enter("n4", FINISHED)
    dissenting.enter("n3", MOVING, target_quorum=1)
    refused = refused_events(tmp_path, builders)
    assert refused.pop(dissenting.path, None), "either of two views of one epoch is refused"
    assert refused == {path: entry.id for path, entry in wrong.items()}


@pytest.mark.deep
def test_a_slot_is_received_only_after_a_quorum_of_its_source_has_durably_entered_the_move(tmp_path: Path) -> None:
    unfenced, few, volatile = builders = [MoveBuilder(path) for path in ("unfenced", "few", "volatile")]
    for trace in builders:
        trace.read("n1")
        trace.begin_move()
    wrong = {
        unfenced.path: unfenced.receive(),
        few.path: few.count_fences(["n1"]),
        volatile.path: volatile.count_fences(kept=ANNOUNCED),
    }
    assert refused_events(tmp_path, builders) == {path: entry.id for path, entry in wrong.items()}


@pytest.mark.deep
def test_a_move_may_omit_only_a_path_that_is_already_forgotten_and_must_take_its_floor(tmp_path: Path) -> None:
    valid, floorless, later = builders = [MoveBuilder(path) for path in ("valid", "floorless", "forgotten later")]
    receipts = {}
    for trace in builders:
        trace.write(A)
        trace.write(None)
        for node in () if trace is later else NODES:
            trace.collect(node, is_tiered=False)
        trace.begin_move()
        trace.count_fences()
        receipts[trace] = trace.receive()
    for trace in (valid, later):
        trace.nodes["n4"].promised = floor = trace.nodes["n1"].promised
        trace.add("n4", "Floor", ballot=floor, generation=2)
    promises = {
        trace: trace.promise(trace.add("n2", "Prepare", ballot=[9, "n2"], **group()), ["n4"])[0]
        for trace in (valid, floorless)
    }
    for node in TARGET:
        later.enter(node, FINISHED)
    later.collect("n1", TARGET, is_tiered=False)
    wrong = {floorless.path: promises[floorless], later.path: receipts[later]}
    assert refused_events(tmp_path, builders) == {path: entry.id for path, entry in wrong.items()}


@pytest.mark.parametrize("path", ["b/key", "b/a/7", "b/", "b/new\nline", "b/@version/1/c", "b//k/größe/2"])
def test_the_manifests_put_each_register_of_an_object_in_the_same_slot_as_the_server(path: str) -> None:
    rules = [kind.everywhere for each in (MANIFEST, MEMBERSHIP) for kind in each.kinds.values() if kind.everywhere]
    hashes = {(rule.hash, rule.hash_tag) for rule in rules}
    scans = MANIFEST.history_options["scans"]
    for name in (path, version_path(path, 3), kept_path(path, 3), kept_path(version_path(path, 3), 1)):
        found = {slots.slot_of(name, 2**32, *each) for each in (*hashes, (scans["hash"], scans["hash_tag"]))}
        assert found == {slot_of(name, 2**32)}, name
