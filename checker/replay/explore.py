"""Continues from the end of real runs: TLC starts a search from the end state of each accepted trace.

What happened is a behaviour of the spec; this asks what could happen next. TLC prints each trace's last state as TLA+,
and the module that the manifest names (`explore`) builds its initial states from them. For that, the module TraceEnds
is generated:

    PairBase, Size_node    as in TraceData
    StatesMax              the number of distinct states after which the search may stop
    Ends                   a sequence of records: for each trace, the variables of the trace module

The module must have a variable `end`, the number of the state in which a behaviour began, for explanations.
"""

import re
import tempfile
from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.replay.driver import source_of
from checker.replay.replay import ENDING, Replay, printed_ends, printing_ends
from checker.tla import tlc
from checker.trace.behaviours import behaviours_of, read_traces
from checker.trace.manifest import Manifest
from checker.verdict.scope import Scope

HEAP_MB: Final = 4096
BATCH_EVENTS: Final = 100_000
"""The maximum number of events that one run of TLC replays, unless a single trace is longer."""

_BEGAN = re.compile(r"^/\\ end = (\d+)$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class End:
    """The final state of one key's accepted trace. `state` is a TLA+ record of the trace module's variables."""

    key: str
    state: str


@dataclass(frozen=True, slots=True)
class Ends:
    """The final states of a run's accepted traces, from which TLC can search further.

    `refused` has the keys whose traces were refused, and so have no final state. `nodes` is the number of nodes, and
    `pair_base` is the radix with which the states encode (round, node) pairs.
    """

    ends: list[End]
    refused: list[str]
    nodes: int
    pair_base: int


@dataclass(frozen=True, slots=True)
class Explored:
    """The result of a TLC search that started from the final states of recorded traces.

    `distinct` is the number of distinct states found. `violated` names the violated invariant, or is None. After a
    violation, `behaviour` has the states that lead to it from the final state of the trace of `key`.
    """

    distinct: int
    seconds: float
    violated: str | None
    key: str
    behaviour: tuple[str, ...]
    scope: Scope


def ends_of(tool: tlc.Tool, manifest: Manifest, run: Path, *, timeout_s: float | None = None) -> Ends:
    """Replay a run's traces with TLC, and return the spec's state at the end of each accepted trace.

    Raises CannotCheck if the run has no traces for the manifest, or if they cannot be replayed.
    """
    traces = read_traces(run, manifest)
    behaviours = {key: own for key, own in enumerate(behaviours_of(traces, manifest)) if len(own)}
    if not behaviours:
        raise CannotCheck(f"{run}: there is no trace of {manifest.name} here")
    printing = printing_ends(source_of(manifest).variables)
    states: dict[int, str] = {}
    with Replay(manifest, traces, tool, jvms=1, timeout_s=timeout_s) as replay:
        packer = replay.packer
        for keys in _batches(behaviours):
            packed = [packer.pack(key, behaviours[key], packer.records(behaviours[key])) for key in keys]
            outcome, _ = replay.run_beside(packed, ENDING, *printing)
            if outcome.error is not None:
                raise CannotCheck(f"{run}: the traces cannot be replayed: {outcome.error}")
            states.update((keys[place], record) for place, record in printed_ends(outcome))
        return Ends(
            [End(traces.keys[key], state) for key, state in sorted(states.items())],
            [traces.keys[key] for key in behaviours if key not in states],
            len(traces.nodes),
            packer.ordinals.pair_base,
        )


def _batches(behaviours: "dict[int, array[int]]") -> Iterator[list[int]]:
    keys, events = list[int](), 0
    for key, own in behaviours.items():
        if keys and events + len(own) > BATCH_EVENTS:
            yield keys
            keys, events = [], 0
        keys.append(key)
        events += len(own)
    yield keys


def explore(
    tool: tlc.Tool,
    manifest: Manifest,
    ends: Ends,
    chosen: Sequence[End],
    *,
    states: int,
    workers: int,
    timeout_s: float | None = None,
) -> Explored:
    """Search the spec for violations with TLC, starting from the `chosen` final states of recorded traces.

    The search is breadth first, and stops after about `states` distinct states. Raises CannotCheck if the manifest
    names no `explore` module, or if TLC fails, times out or finds no state.
    """
    if manifest.explore is None:
        raise CannotCheck(f"{manifest.path}: names no module to explore with; add explore = a module's name")
    with tempfile.TemporaryDirectory(prefix="explore-") as scratch:
        folder = Path(scratch)
        (folder / "TraceEnds.tla").write_text("".join(_ends_module(ends, chosen, states)), encoding="utf-8")
        outcome = tlc.run(
            tool,
            manifest.file(f"{manifest.explore}.tla"),
            manifest.file(f"{manifest.explore}.cfg"),
            workers=workers,
            heap_mb=HEAP_MB,
            timeout_s=timeout_s,
            libraries=[folder, *manifest.search_path],
        )
    if outcome.error is not None:
        raise CannotCheck(f"{manifest.explore}: {outcome.error}")
    if outcome.violated is None and not outcome.distinct:
        raise CannotCheck(
            f"{manifest.explore}: has no initial state, so nothing was searched; build one from each of Ends"
        )
    key = ""
    if outcome.violated is not None and outcome.behaviour and (began := _BEGAN.search(outcome.behaviour[0])):
        key = chosen[int(began[1]) - 1].key
    scope = manifest.scope(tool.release)
    return Explored(outcome.distinct, outcome.seconds, outcome.violated, key, tuple(outcome.behaviour), scope)


def _ends_module(ends: Ends, chosen: Sequence[End], states: int) -> Iterator[str]:
    yield "---- MODULE TraceEnds ----\n\\* Generated by the checker for one run; see checker/replay/explore.py.\n"
    yield f"EXTENDS Integers, Sequences, TLC\n\nPairBase == {ends.pair_base}\nSize_node == {ends.nodes}\n"
    yield f"StatesMax == {states}\nEnds == <<\n"
    yield ",\n".join(end.state for end in chosen)
    yield ">>\n====\n"
