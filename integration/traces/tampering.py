"""Functions that tamper with a run's traces and client history in many ways, to test that the checker notices.

Each change affects one thing: an event or an operation is dropped, doubled, swapped with another one or altered, or a
file is replaced by one of another run. Afterwards, lines are renumbered, causes follow their events, and the counts in
run.json are adjusted to the history, so that no gap or wrong count reveals the change.
"""

import json
import random
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, Final

import msgspec

from checker.errors import CannotCheck
from checker.history import HISTORY_FILE, TracedRun
from checker.systems.amberio.model import Generations
from checker.systems.amberio.traced import DECIDED
from checker.tests.access import read_fields, refusals_of, write_fields
from checker.trace.behaviours import by_key
from checker.trace.causes import CauseRules
from checker.trace.load import load
from checker.trace.order import linear_extension
from checker.trace.pack import Packer
from checker.verify import Options, verify
from integration.traces.recombination import MANIFEST, run_of_simulator
from tracegen.amberio.tests.corruption import ComposedRun, Line, event_id

IS_WHICH: Final = frozenset(("node", "incarnation", "seq", "event", "rank"))
"""The fields that identify an event: changing one amounts to dropping, doubling or moving the event."""
SCENARIO: Final = str(Path(__file__).parent / "baseline.toml")
A_LONG_TIME_US: Final = 10**9
WORDS: Final = {
    "kind": [("put", "delete", "get")],
    "operation": [("put", "delete", "read")],
    "step": [("prepare", "accept")],
    "outcome": [("ok", "failed"), ("applied", "refused", "unchanged", "replayed")],
    "condition": [("none", "absent", "exists")],
    "status": [(200, 201, 204, 412, 503)],
}

_encode = msgspec.json.Encoder().encode


@dataclass(frozen=True)
class Records:
    """The contents of a run directory, in memory. Lines are shared between copies, and are never changed in place.

    Attributes:
        traces: The events of each trace file, keyed by its name without the extension. An event keeps its original id,
            by which other events name it as a cause, and has an added `rank`: its position in the causal order.
        operations: The clients' history.
        run: The contents of run.json.
    """

    traces: dict[str, list[Line]]
    operations: list[Line]
    run: Line

    def with_trace(self, name: str, lines: list[Line]) -> "Records":
        return replace(self, traces={**self.traces, name: lines})

    def write(self, folder: Path) -> Path:
        """Write the records as a run directory, and return `folder`.

        Events are renumbered and operations are recounted, so that no gap or wrong count reveals any tampering.
        """
        (folder / "traces").mkdir(parents=True)
        ids: dict[str, str] = {}
        for name, lines in self.traces.items():
            for seq, line in enumerate(lines, start=1):
                ids.setdefault(event_id(line), f"{name}.{seq}")
        for name, lines in self.traces.items():
            text = _lines(_numbered(line, seq, ids) for seq, line in enumerate(lines, start=1))
            (folder / "traces" / f"{name}.ndjson").write_bytes(text)
        write_fields(folder, self.operations)
        outcomes = Counter(operation["outcome"] for operation in self.operations)
        counted = {name: outcomes[name] for name in ("ok", "failed", "unknown")}
        run = self.run | {"operations": {"total": len(self.operations), **counted}}
        (folder / "run.json").write_bytes(_encode(run))
        return folder


def _lines(records: Iterable[Line]) -> bytes:
    return b"".join(_encode(record) + b"\n" for record in records)


def _numbered(line: Line, seq: int, ids: dict[str, str]) -> Line:
    numbered = line | {"seq": seq}
    del numbered["rank"]
    if "cause" in line:
        numbered["cause"] = [ids[cause] for cause in line["cause"] if cause in ids]
    return numbered


def read(run: Path) -> Records:
    """Load the traces, the client history and run.json from a run directory."""
    traces = load(run, MANIFEST)
    ranks = {index: rank for rank, index in enumerate(linear_extension(traces))}
    found: dict[str, list[Line]] = {}
    for file in traces.files:
        found[file.path.stem] = [
            json.loads(traces.line(index)) | {"rank": ranks[index]}
            for index in range(file.first, file.first + file.count)
        ]
    operations = read_fields(run)
    return Records(found, operations, json.loads((run / "run.json").read_bytes()))


@dataclass(frozen=True)
class Tampered:
    """The records of a run with one deliberate change: `what` names the changed item, and `how` the change."""

    what: str
    how: str
    records: Records

    @property
    def name(self) -> str:
        return f"{self.what}: {self.how}"


# -- lines of any file -------------------------------------------------------------------------------------------------

Lines = list[Line]
Change = Callable[[Lines, int, random.Random], Lines | None]
"""A function that returns a copy of the lines with a change at an index, or None if it cannot apply there."""


def _dropped(lines: Lines, at: int, _: random.Random) -> Lines | None:
    return [*lines[:at], *lines[at + 1 :]]


def _doubled(lines: Lines, at: int, _: random.Random) -> Lines | None:
    return [*lines[: at + 1], *lines[at:]]


def _swapped(lines: Lines, at: int, _: random.Random, *, is_cause: bool = False) -> Lines | None:
    """Return the lines with the event at `at` and the next event of the same path swapped.

    The first event must be a cause of the second if `is_cause` is true, and must not be one otherwise. If that does not
    hold, or there is no next event, the result is None.
    """
    for other in range(at + 1, len(lines)):
        if lines[other].get("path") == lines[at].get("path"):
            first, second = lines[at], lines[other]
            if (event_id(first) in second.get("cause", ())) != is_cause:
                return None
            changed = list(lines)
            changed[at], changed[other] = second | {"rank": first["rank"]}, first | {"rank": second["rank"]}
            return changed
    return None


def _altered(field: str, lines: Lines, at: int, draw: random.Random) -> Lines | None:
    new = _another(field, lines[at][field], draw)
    return None if new == lines[at][field] else [*lines[:at], lines[at] | {field: new}, *lines[at + 1 :]]


def _another(field: str, value: Any, draw: random.Random) -> Any:
    """Return a different but plausible value for a field, or the same value if no alternative is known."""
    for words in WORDS.get(field, ()):
        if value in words:
            return draw.choice([word for word in words if word != value])
    if field in ("invoke_us", "return_us") and value:
        return 0 if field == "invoke_us" else value + A_LONG_TIME_US
    match value:
        case bool():
            return not value
        case int():
            return value - 1 if value > 1 and draw.random() < 0.5 else value + 1
        case [int() as round_, str() as owner]:
            return [round_ + 1, owner]
        case []:
            return value
        case list():
            return value[1:]
        case "n1" | "n2" | "n3":
            return "n2" if value == "n1" else "n1"
        case str():
            return value + "x"
    return value


def _responses_swapped(lines: Lines, at: int, _: random.Random) -> Lines | None:
    """Return the history with the responses of the operation at `at` and a later one of the same kind swapped.

    The result is None if no later operation of that kind has a different response.
    """
    own = lines[at]
    response = (
        "outcome",
        "status",
        "generation",
        "etag",
        "deleted",
        "size_bytes",
        "sha256",
        "paths",
        "listed",
        "versions",
    )
    for other in range(at + 1, len(lines)):
        if lines[other]["kind"] == own["kind"] and any(lines[other][name] != own[name] for name in response[2:]):
            ours, theirs = ({name: line[name] for name in response} for line in (own, lines[other]))
            changed = list(lines)
            changed[at], changed[other] = own | theirs, lines[other] | ours
            return changed
    return None


def _moved(lines: Lines, at: int, _: random.Random) -> Lines | None:
    """Return the history with the operation at `at` shifted to start at time 0, keeping its duration."""
    waited_us = (lines[at]["return_us"] or 0) - lines[at]["invoke_us"]
    return [*lines[:at], lines[at] | {"invoke_us": 0, "return_us": max(waited_us, 0)}, *lines[at + 1 :]]


# -- the ways ----------------------------------------------------------------------------------------------------------


def tampered(records: Records, other: Records) -> Iterator[Tampered]:
    """Yield one tampered copy of a run's records for each kind of change, applied at a pseudo-random place.

    `other` holds the records of a different run, from which whole files are substituted.
    """
    yield from tampered_files(records, other)
    yield from tampered_operations(records)
    yield from tampered_events(records)


def tampered_files(records: Records, other: Records) -> Iterator[Tampered]:
    """Yield copies of a run's records in which files are missing, or are replaced by those of the run `other`."""
    yield Tampered("history", "of another run", replace(records, operations=other.operations))
    yield Tampered("traces", "of another run", replace(records, traces=other.traces))
    for name in sorted(records.traces):
        if name in other.traces:
            yield Tampered(f"trace {name}", "of another run", records.with_trace(name, other.traces[name]))
        rest = {key: lines for key, lines in records.traces.items() if key != name}
        yield Tampered(f"trace {name}", "dropped", replace(records, traces=rest))


def tampered_operations(records: Records) -> Iterator[Tampered]:
    """Yield copies of a run's records, each with one change to the clients' history.

    An operation of each kind and outcome is dropped, doubled, moved in time, given another operation's response, and
    altered in each field.
    """
    lines = records.operations
    ways = _ways(lines[0].keys()) | {"answers swapped": _responses_swapped, "another time": _moved}
    for what in sorted(set(map(_called, lines))):
        places = [at for at, line in enumerate(lines) if _called(line) == what]
        for how, change in ways.items():
            changed = _at_one_of([(lines, at) for at in places], change, random.Random(f"{what} {how}"))
            if changed is not None:
                yield Tampered(what, how, replace(records, operations=changed[1]))


def tampered_events(records: Records) -> Iterator[Tampered]:
    """Yield copies of a run's records in which one event of each kind is dropped, doubled, swapped or altered."""
    counted = {cause for line in chain.from_iterable(records.traces.values()) for cause in line.get("cause", ())}
    spare_reads = _spare_reads(records)
    acknowledged = {
        (line["path"], *line["ballot"])
        for line in chain.from_iterable(records.traces.values())
        if line["event"] == "Acknowledge"
    }
    swaps: dict[str, Change] = {
        "swapped with the next": _swapped,
        "swapped with its effect": partial(_swapped, is_cause=True),
    }

    def kind_of(line: Line) -> str:
        if line["event"] == "Read" and spare_reads[line["node"], line["path"]]:
            return "Read (more than answers)"
        changes_nothing = line["event"] == "Claim" and line["outcome"] != "applied"
        if changes_nothing and (line["path"], *line["ballot"]) not in acknowledged:
            return "Claim (without effect)"
        is_spare = line["event"] == "Report" and event_id(line) not in counted
        return "Report (not counted)" if is_spare else str(line["event"])

    kinds: dict[str, set[str]] = {}
    for line in chain.from_iterable(records.traces.values()):
        kinds.setdefault(kind_of(line), set()).update(line.keys() - IS_WHICH)
    for kind, fields in sorted(kinds.items()):
        places = [(own, at) for own in records.traces.values() for at, line in enumerate(own) if kind_of(line) == kind]
        for how, change in (_ways(fields) | swaps).items():
            changed = _at_one_of(places, change, random.Random(f"{kind} {how}"))
            if changed is not None:
                name = next(name for name, own in records.traces.items() if own is changed[0])
                yield Tampered(kind, how, records.with_trace(name, changed[1]))


def _spare_reads(records: Records) -> Counter[tuple[str, str]]:
    """Return, for each (node, path), how many more reads the traces have than the history has successful gets."""
    lines = chain.from_iterable(records.traces.values())
    reads = [line for line in lines if line["event"] == "Read" or line.get("operation") == "read"]
    responses = [each for each in records.operations if _called(each) == "get (ok)"]
    read, answered = (Counter((each["node"], each["path"]) for each in own) for own in (reads, responses))
    return read - answered


def _ways(fields: Iterable[str]) -> dict[str, Change]:
    altered = {f"another {field}": partial(_altered, field) for field in sorted(fields)}
    return {"dropped": _dropped, "doubled": _doubled, **altered}


def _at_one_of(places: list[tuple[Lines, int]], change: Change, draw: random.Random) -> tuple[Lines, Lines] | None:
    """Try a change at each (lines, index) in random order, and return the first success as (old lines, new lines).

    The result is None if the change applies nowhere.
    """
    for lines, at in draw.sample(places, len(places)):
        changed = change(lines, at, draw)
        if changed is not None:
            return lines, changed
    return None


def _called(operation: Line) -> str:
    """Return a label with an operation's kind and outcome, such as "put (refused)"."""
    is_decided = operation["outcome"] == "failed" and operation["status"] in DECIDED
    return f"{operation['kind']} ({'refused' if is_decided else operation['outcome']})"


# -- the checker's objections ------------------------------------------------------------------------------------------

ASKED: Final = ("node", "path", "kind", "condition*", "*_id", "versioned", "sha256", "size*", "status", "time", "*_us")
"""Patterns for the fields of an operation that say what the client requested, when, and which error it got.

The operation's position in the client's sequence is not among them.
"""
INVISIBLE: Final = {
    "*: another time_ms": "clocks of nodes may be wrong, so nothing relies on them",
    "*: another tried": "the nodes asked before the one that answered; only that one's answer counts",
    "*: another parts": "how the harness sent a body, which changes no response",
    "*: another like": "how the harness drew a body; what was sent is known by its digest",
    "*: another page": "how many paths the harness asked for at a time; the pages are in the trace",
    "*: another is_id_traced": "how to look for a write in the traces: it is found either way",
    "get (*): another used_id": "a read has no write id",
    "get (*): another versioned": "a read makes no version",
    "list (*): another used_id": "a read has no write id",
    "list (*): another versioned": "a read makes no version",
    "list (*): another condition": "a list has no condition",
    **{
        f"* (failed): another {field}": "no node decided it, so it is in no trace, and had no effect" for field in ASKED
    },
    "* (failed): answers swapped": "no node decided either, so they differ only in what was sent, or in the error",
    "put (ok): another sha256": "the digest of a body that nobody read; its etag and its size are in the trace",
    "* (failed): another request": "only if it failed before a node took a step, so that no event has its id",
    "* (refused): another time": "its client's first, when the node had answered nothing else that tells the time",
    "get (ok): another outcome": "only if the response had nothing but its status, as that to a range beyond the end",
    "* (ok): another status": "of a success the checker asks only that it was one; 200 or 201 is not checked",
    "* (refused): another status": "an operation without a response claims less",
    **dict.fromkeys(
        ("*: another return_us", "* (refused): another invoke_us"),
        "a client that waited longer: it may have been answered at more moments",
    ),
    "put (refused): another sha256": "a body that was never kept",
    "get (ok): another condition": "a condition on a path at which there was nothing to hold it against",
    "*: another imports": "of a put: it only allows older versions to appear later, and none does",
    "Start: another cluster_version": "only the replay of upgrades reads it, and test_audits.py alters it there",
    "Start: another schema": "traces of earlier schemas are read too, and these events are valid in both",
    **{
        f"Claim (without effect): another {field}": "it changes nothing either way, and no client was answered from it"
        for field in ("condition", "size_bytes", "version", "write_id")
    },
    "List: doubled": "a node may list more often than clients ask",
    "Scan: dropped": "only one that no page of a client's list needed",
    "Scan: doubled": "a replica may be asked twice",
    "Scan: another with_markers": "there are no delete markers without versions",
    "Read (more than answers): dropped": "it was for a list or a write, or its response never reached the client",
    "Grant: doubled": "a lease is renewed",
    **dict.fromkeys(
        ("Grant: dropped", "Grant: another holder", "Grant: another path"),
        "only a later write must account for a lease, and there is none; a read under a lease has no event",
    ),
    "Refuse: dropped": "nothing follows from a refusal",
    "Refuse: doubled": "a message may come twice, and be refused twice",
    "Report (not counted): dropped": "nothing follows from a response that no read counted",
    "Report (not counted): another path": "nothing was there, as on a path that nobody ever wrote",
    "Report (not counted): another read": "nothing follows from a response that no read counted",
    "Report*: doubled": "a question may be answered twice",
    "*: swapped with the next": "neither event caused the other, and both find the same state",
    "Adopt: dropped": "the last that a replica did to a path: nothing after it says what it found",
}
"""The changes that the checker cannot detect, as name patterns with reasons. It must refuse all other changes."""


def is_invisible(name: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in INVISIBLE)


def objection(run: Path) -> str:
    """Run the checks that need no TLC on a run directory, and return the first failure's text, or "" if all pass."""
    try:
        traces = load(run, MANIFEST)
        for check in Generations().check_run(TracedRun(run, MANIFEST, traces)):
            for anomaly in check.anomalies:
                return f"{anomaly.name}: {anomaly.explanation}"
        packer, rules = Packer(MANIFEST, traces), CauseRules(MANIFEST, traces)
        for behaviour in by_key(traces, linear_extension(traces)):
            miscaused = rules.first_broken(behaviour, packer.records(behaviour))
            if miscaused is not None:
                return f"{miscaused.rule}: {miscaused.text}"
    except CannotCheck as error:
        return str(error)
    return ""


def objections(all_tampered: Iterable[Tampered], baseline: Records, folder: Path) -> dict[str, str]:
    """Check each tampered run, and return the reason for its refusal, or "" if it is accepted, keyed by its name.

    If a run passes the checks that need no TLC, its paths that differ from `baseline` are replayed. All such paths are
    combined into one run. `folder` is a scratch directory.
    """
    found: dict[str, str] = {}
    replayed: dict[str, str] = {}
    composed = ComposedRun(baseline.run["nodes"])
    paths = _by_path(baseline)
    for number, each in enumerate(all_tampered):
        found[each.name] = objection(each.records.write(folder / str(number)))
        shutil.rmtree(folder / str(number))
        if not found[each.name]:
            for path, lines in _by_path(each.records).items():
                if lines != paths.get(path):
                    replayed[f"{number} {path}"] = each.name
                    composed.add(f"{number} {path}", lines)
    if replayed:
        composed.write(folder / "replayed")
        (folder / "replayed" / HISTORY_FILE).touch()
        verdict = verify(folder / "replayed", Options())
        assert not verdict.reasons, verdict.reasons
        found |= {
            replayed[refusal.key]: f"TLC: {refusal.explanation.splitlines()[0]}" for refusal in refusals_of(verdict)
        }
    return found


def _by_path(records: Records) -> dict[str, Lines]:
    found: dict[str, Lines] = {}
    for line in chain.from_iterable(records.traces.values()):
        if "path" in line:
            found.setdefault(line["path"], []).append(line)
    return found


def main() -> int:
    """Print the checker's result for each kind of tampering, and return 1 if it missed a detectable one, else 0."""
    with tempfile.TemporaryDirectory(prefix="tampering-") as scratch:
        folder = Path(scratch)
        runs = [read(run_of_simulator(folder / name, SCENARIO, seed=seed)) for name, seed in (("run", 5), ("other", 6))]
        found = objections(tampered(*runs), runs[0], folder)
    accepted = {name for name, objection in found.items() if not objection}
    for name, objection in sorted(found.items()):
        why = objection or next((why for pattern, why in INVISIBLE.items() if fnmatchcase(name, pattern)), "ACCEPTED")
        print(f"{'accepted' if name in accepted else 'refused ':8}  {name:44}  {why[:120]}")
    unseen = [name for name in accepted if not is_invisible(name)]
    refused, invisible = len(found) - len(accepted), len(accepted) - len(unseen)
    print(f"{len(found)} ways: {refused} refused, {invisible} invisible, {len(unseen)} missed")
    return 1 if unseen else 0


if __name__ == "__main__":
    sys.exit(main())
