"""A run that is checked in pieces, each from the checkpoint of the one before, gets the verdict of the whole run.

One run has valid and forged behaviours of all kinds, interleaved at random and cut at random places.
"""

import json
import random
from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final

import pytest

from checker.errors import CannotCheck
from checker.replay.replay import Replay
from checker.tla import tlc
from checker.trace import checkpoint, piece
from checker.trace.behaviours import by_key
from checker.trace.checkpoint import ReplayCheckpoint
from checker.trace.load import Traces, load
from checker.trace.manifest import Manifest
from checker.trace.order import linear_extension
from checker.trace.piece import Piece
from integration.traces.forgeries import CLUSTER, forgeries
from integration.traces.healing_traces import LOST, HealingBuilder, healing_traces
from integration.traces.recombination import MANIFEST, MEMBERSHIP, behaviours, run_of_simulator, write
from integration.traces.tiering_forgeries import tiering_forgeries
from integration.traces.tiering_traces import TraceBuilder, tiering_traces

pytestmark = pytest.mark.gate

SCENARIO: Final = str(Path(__file__).parent / "corpus-with-kills.toml")
SHORT: Final = str(Path(__file__).parent / "short.toml")


@dataclass
class Checked:
    """The id of the first refused event of each key, how many events were skipped, and the last checkpoint."""

    refused: dict[str, str]
    skipped: int = 0
    checkpoint: ReplayCheckpoint | None = None


def replayed(traces: Traces, own: Sequence["array[int]"], checked: Checked, manifest: Manifest = MANIFEST) -> None:
    with Replay(manifest, traces, tlc.locate(), jvms=1) as replay:
        replay.start(own)
        result = replay.finish()
    assert result.reasons == []
    broken = {key: rule.position for key, rule in replay.broken_rules.items()}
    for key in result.refused.keys() | broken.keys():
        place = min(each for each in (result.refused.get(key), broken.get(key)) if each is not None)
        checked.refused.setdefault(traces.keys[key], traces.id(own[key][place]))
    if isinstance(traces, Piece):
        checked.skipped += traces.skipped
        checked.checkpoint = traces.advance(result.ends)


def pieces_of(run: Path, count: int, seed: int) -> Iterator[Path]:
    """Cut a random causal order of a run's events into `count` pieces, and yield a run directory for each."""
    traces = load(run, MANIFEST)
    order, draw = linear_extension(traces, seed), random.Random(seed)
    cuts = [int(len(order) * (number + draw.uniform(-0.4, 0.4)) / count) for number in range(1, count)]
    for begin, end in pairwise((0, *cuts, len(order))):
        folder = run.parent / f"{run.name}-{begin}" / "traces"
        folder.mkdir(parents=True)
        for index in order[begin:end]:
            with (folder / traces.file_of(index).path.name).open("ab") as file:
                file.write(traces.line(index) + b"\n")
        yield folder.parent


def in_pieces(pieces: Sequence[Path], nodes: Sequence[str], saved: ReplayCheckpoint | None = None) -> Checked:
    checked = Checked({}, checkpoint=saved)
    manifest = MANIFEST
    for folder in pieces:
        if any(b'"event":"Enter"' in file.read_bytes() for file in folder.glob("traces/*")):
            manifest = MEMBERSHIP
        traces = Piece(folder, manifest, nodes, checked.checkpoint)
        replayed(traces, traces.behaviours, checked, manifest)
        assert checked.checkpoint is not None
        checked.checkpoint.write(folder / "checkpoint.json")
        checked.checkpoint = ReplayCheckpoint.read(folder / "checkpoint.json")
    return checked


def mixed_run(folder: Path) -> Path:
    valid = [trace.behaviour() for trace in (*tiering_traces(), *healing_traces())]
    forged = [forgery.behaviour for forgery in tiering_forgeries()]
    return write(folder, [(f"path {at}", each) for at, each in enumerate((*valid, *forged))], CLUSTER)


def assert_same_verdict(run: Path, count: int, seed: int) -> None:
    traces, whole = load(run, MANIFEST), Checked({})
    own = by_key(traces, linear_extension(traces))
    replayed(traces, own, whole)
    assert 10 < len(whole.refused) < len(traces.keys)
    pieces = in_pieces(list(pieces_of(run, count, seed)), traces.nodes)
    assert pieces.checkpoint is not None
    undecided = {key for key, followed in pieces.checkpoint.keys.items() if followed.pending}
    assert len(undecided) <= 1, "a forgery may lack the events that name its replicas"
    assert pieces.refused.keys() == whole.refused.keys() - undecided
    # the rule `begins`, which pieces lack, refuses one forged restart before TLC does
    assert len(pieces.refused.items() - whole.refused.items()) <= 1


def cut_while_healing(folder: Path) -> tuple[Path, Path]:
    """Return two pieces of a run. The second has a `Collect` and a `Back` whose reads began in the first."""
    collecting, recovering = HealingBuilder("collected"), HealingBuilder("recovered")
    collecting.collect_below_a_promise()
    collecting.prepare("n1", by=(), round=10)  # each piece needs an event for the canary
    recovering.prepare("n1")
    recovering.back(recovering.notify(recovering.replace_disk()))
    whole = write(folder / "whole", [(each.path, each.behaviour()) for each in (collecting, recovering)], CLUSTER)
    early, late = folder / "early/traces", folder / "late/traces"
    early.mkdir(parents=True)
    late.mkdir(parents=True)
    for file in whole.glob("traces/*.ndjson"):
        lines = file.read_text().splitlines(keepends=True)
        last = "Back" if file.name.startswith(LOST) else "Collect"
        cut = next((at for at, line in enumerate(lines) if json.loads(line)["event"] == last), len(lines))
        (early / file.name).write_text("".join(lines[:cut]))
        if lines[cut:]:
            (late / file.name).write_text("".join(lines[cut:]))
    return early.parent, late.parent


@pytest.mark.deep
def test_a_check_resumes_from_a_checkpoint_of_format_1(tmp_path: Path) -> None:
    """Release 1.6.0 has written the checkpoint, from the first of these pieces."""
    saved = ReplayCheckpoint.read(Path(__file__).parent / "saved/checkpoint-1.json")
    checked = in_pieces([cut_while_healing(tmp_path)[1]], CLUSTER, saved)
    assert checked.checkpoint is not None and (checked.refused, checked.skipped) == ({}, 0)
    states = {
        key: each.state.record for key, each in checked.checkpoint.keys.items() if each.state and not each.pending
    }
    assert "passed" in states["collected"] and "behind|->TRUE" not in states["recovered"]


@pytest.mark.deep
def test_pieces_refuse_the_same_events_as_the_whole_run(tmp_path: Path) -> None:
    assert_same_verdict(mixed_run(tmp_path / "run"), 3, seed=1)


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(3))
def test_many_pieces_of_real_and_forged_behaviours_get_the_verdict_of_the_whole_run(tmp_path: Path, seed: int) -> None:
    real = behaviours(run_of_simulator(tmp_path / "real", SCENARIO))
    forged = [forgery.behaviour for forgery in forgeries(real)]
    run = write(tmp_path / "run", [(f"path {at}", each) for at, each in enumerate((*real[::4], *forged))], CLUSTER)
    assert_same_verdict(run, 6, seed)


@pytest.mark.deep
@pytest.mark.parametrize("first", [0, 1, 3])
def test_a_valid_run_is_not_refused_wherever_checking_begins_and_however_little_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first: int
) -> None:
    monkeypatch.setattr(piece, "KEPT_MAX", piece.KEPT_MIN)
    monkeypatch.setattr(checkpoint, "BYTES_MAX", 60_000)
    handwritten = [(f"path {at}", each.behaviour()) for at, each in enumerate((*tiering_traces(), *healing_traces()))]
    for run in (run_of_simulator(tmp_path / "real", SHORT), write(tmp_path / "written", handwritten, CLUSTER)):
        checked = in_pieces(list(pieces_of(run, 6, first))[first:], load(run, MANIFEST).nodes)
        assert checked.refused == {}
        assert checked.skipped > 0 or first == 0


def pieces_by_time(run: Path, count: int) -> list[Path]:
    """Return run directories with equal spans of a simulated run, in which all clocks agree."""
    traces = load(run, MANIFEST)
    times_ms = [event.time_ms for event in traces.events()]
    first_ms, span_ms = min(times_ms), max(times_ms) - min(times_ms) + 1
    for index, time_ms in enumerate(times_ms):
        folder = run.parent / f"piece-{(time_ms - first_ms) * count // span_ms:02}" / "traces"
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / traces.file_of(index).path.name).open("ab") as file:
            file.write(traces.line(index) + b"\n")
    return sorted(run.parent.glob("piece-*"))


@pytest.mark.deep
@pytest.mark.parametrize("scenario", ["members-swapped", "members-after-forgetting"])
def test_pieces_may_end_before_during_and_after_changes_of_members(tmp_path: Path, scenario: str) -> None:
    run = run_of_simulator(tmp_path / "run", scenario)
    checked = in_pieces(pieces_by_time(run, 7), load(run, MANIFEST).nodes)
    assert (checked.refused, checked.skipped) == ({}, 0)


def busy_path(folder: Path, writes: int) -> Path:
    trace = TraceBuilder("busy")
    for number in range(writes):
        trace.write(f"etag {number}")
        trace.read("n1")
    return write(folder, [(trace.path, trace.behaviour())])


@pytest.mark.deep
def test_the_checkpoint_of_a_busy_path_does_not_grow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(piece, "KEPT_MAX", piece.KEPT_MIN)
    pieces = list(pieces_of(busy_path(tmp_path / "run", 100), 3, seed=1))
    checked = in_pieces(pieces, CLUSTER[:3])
    assert (checked.refused, checked.skipped) == ({}, 0)
    first, _, last = ((folder / "checkpoint.json").stat().st_size for folder in pieces)
    assert last < 1.2 * first


def test_a_path_whose_past_is_unknown_is_skipped(tmp_path: Path) -> None:
    _, second = pieces_of(busy_path(tmp_path / "run", 10), 2, seed=1)
    traces = Piece(second, MANIFEST, CLUSTER[:3], None)
    assert traces.skipped > 30
    assert sum(map(len, traces.behaviours)) < 3


def test_a_piece_that_does_not_continue_the_checkpoint_cannot_be_checked(tmp_path: Path) -> None:
    first, _, third = pieces_of(busy_path(tmp_path / "run", 10), 3, seed=1)
    with pytest.raises(CannotCheck, match="is next"):
        Piece(third, MANIFEST, (), Piece(first, MANIFEST, CLUSTER[:3], None).checkpoint)
