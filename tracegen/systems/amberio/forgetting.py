"""Checks of forgetting that the spec lacks: a tombstone is kept for its grace time, and then nothing is left of it.

Its write ids are what makes a retry harmless. The spec has no clocks, so that check compares the times in the traces,
and needs a run in which no clock was wrong.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

ROUNDING_S: Final = 0.002
"""Traces have whole milliseconds."""

_OF_INTEREST: Final = re.compile(rb'^.*"event":"(?:Propose|Collect)".*\n', re.MULTILINE)
_DURABLE: Final = re.compile(rb'^.*"commit":.*"path":.*\n', re.MULTILINE)


class _Line(msgspec.Struct, gc=False):
    event: str
    node: str
    time_ms: int
    path: str
    ballot: tuple[int, str] | None = None
    was_accepted: tuple[int, str] | None = None


def forgotten(traces: Path, node: str) -> set[str]:
    """The paths whose last durable step at this node was to forget them."""
    decode = msgspec.json.Decoder(_Line).decode
    files = sorted(traces.glob(f"{node}.*.ndjson"), key=lambda file: int(file.suffixes[-2][1:]))
    last = {line.path: line.event for file in files for line in map(decode, _DURABLE.findall(file.read_bytes()))}
    return {path for path, event in last.items() if event == "Collect"}


def recorded_in_vain(traces: Path) -> Iterator[str]:
    """One line for each record of the archive that a node made for a path it had forgotten: nothing would remove it."""
    decode = msgspec.json.Decoder(_Line).decode
    for file in sorted(traces.glob("*.ndjson")):
        last: dict[str, str] = {}
        for line in map(decode, _DURABLE.findall(file.read_bytes())):
            if (last.get(line.path), line.event) == ("Collect", "Confirm"):
                yield f"{line.node} had forgotten {line.path}, and recorded that it is archived"
            last[line.path] = line.event


def forgotten_early(traces: Path, grace_s: float) -> list[str]:
    """One line for each tombstone that a node forgot less than `grace_s` after it was proposed."""
    if not grace_s:
        return []
    decode = msgspec.json.Decoder(_Line).decode
    lines = [
        decode(line) for file in sorted(traces.glob("*.ndjson")) for line in _OF_INTEREST.findall(file.read_bytes())
    ]
    proposed_ms = {(line.path, line.ballot): line.time_ms for line in lines if line.event == "Propose"}
    return [
        f"{line.node} forgot a tombstone of {line.path} after {age_s:g} s; the grace time is {grace_s:g} s"
        for line in lines
        if line.event == "Collect" and (line.path, line.was_accepted) in proposed_ms
        if (age_s := (line.time_ms - proposed_ms[line.path, line.was_accepted]) / 1000) < grace_s - ROUNDING_S
    ]
