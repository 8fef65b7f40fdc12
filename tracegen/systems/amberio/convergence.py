"""Convergence: once all faults are healed, replicas of a path soon hold the same head, each with its body.

The replicas' heads are read from their traces during the run: an acceptor commits its event and its state together.
Bodies are looked for on the nodes' disks, where those are directories of the run.
"""

import asyncio
import re
from collections import defaultdict
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

import msgspec

from checker.history.amberio.operations import ObjectOperation
from checker.trace.slots import in_slots

SLOT_HASH: Final = "xxh3_64"
CONVERGES_S: Final = 30.0
"""On the run's clock: several times the interval at which a node looks for what it has missed."""
LOOK_AGAIN_S: Final = 0.1
SHOWN_MAX: Final = 5
IN_HEAD_BYTES_MAX: Final = 64 * 1024
"""A larger body is a file of its own, named by its SHA-256, if it was sent in one piece of up to PIECE_BYTES_MAX."""
PIECE_BYTES_MAX: Final = 8 * 1024 * 1024

HOLDS: Final = frozenset(("Accept", "Claim", "Adopt", "Copy", "Rejoin", "Restart"))
"""Events after which a replica holds the head that they contain."""
LETS_GO: Final = frozenset(("Collect", "Drop"))
NAMES_REPLICAS: Final = frozenset(("Claim", "Prepare", "Read"))
LOSES: Final = "Lose"
ENTERS: Final = "Enter"

_OF_INTEREST: Final = re.compile(
    rb'^.*"event":"(?:%s)".*\n' % "|".join(sorted({*HOLDS, *LETS_GO, *NAMES_REPLICAS, LOSES, ENTERS})).encode(),
    re.MULTILINE,
)
Content = tuple[int, str | None, tuple[int, ...]]
"""A head's generation, etag and versions. A path that is deleted for good counts as never written: NOTHING."""
NOTHING: Final[Content] = (0, None, ())


class _Line(msgspec.Struct, gc=False):
    event: str
    path: str = ""
    generation: int = 0
    etag: str | None = None
    versions: tuple[int, ...] = ()
    replicas: tuple[str, ...] = ()
    slots: tuple[int, ...] | None = None
    total_slots: int = 0
    epoch: int = 0
    source: tuple[str, ...] = ()


class Held:
    """What each replica holds of each path, according to the traces read so far. `read_on` reads further."""

    def __init__(self, traces: Path) -> None:
        self._traces = traces
        self._offsets: dict[str, int] = {}
        self._decode = msgspec.json.Decoder(_Line).decode
        self._held: defaultdict[str, dict[str, Content]] = defaultdict(dict)
        self._replicas: dict[str, tuple[str, ...]] = {}
        self._epochs: defaultdict[int, dict[tuple[int, ...] | None, _Line]] = defaultdict(dict)

    def read_on(self) -> None:
        files = []
        for file in self._traces.glob("*.ndjson"):
            node, _, incarnation = file.stem.rpartition(".")
            files.append((node, int(incarnation), file))
        for node, _, file in sorted(files):
            with file.open("rb") as opened:
                opened.seek(self._offsets.get(file.name, 0))
                text = opened.read()
            text = text[: text.rfind(b"\n") + 1]
            self._offsets[file.name] = self._offsets.get(file.name, 0) + len(text)
            for line in _OF_INTEREST.finditer(text):
                self._take(node, self._decode(line[0]))

    def _take(self, node: str, line: _Line) -> None:
        held = self._held[node]
        if line.event in HOLDS:
            is_there = line.generation and line.versions
            held[line.path] = (line.generation, line.etag, line.versions) if is_there else NOTHING
        elif line.event in LETS_GO:
            held[line.path] = NOTHING
        elif line.event == LOSES:
            for path in in_slots(held, line.slots, line.total_slots, SLOT_HASH):
                del held[path]
        elif line.event == ENTERS:
            self._epochs[line.epoch][line.slots] = line
        if line.event in NAMES_REPLICAS:
            self._replicas[line.path] = line.replicas

    def differences(self) -> list[str]:
        """One line for each path whose replicas hold different heads."""
        found = []
        for entered in self._epochs[max(self._epochs, default=0)].values():
            self._replicas |= dict.fromkeys(
                in_slots(self._replicas, entered.slots, entered.total_slots, SLOT_HASH), entered.source
            )
        for path, replicas in sorted(self._replicas.items()):
            holds = {node: self._held[node].get(path, NOTHING) for node in replicas}
            if len(set(holds.values())) > 1:
                generations = ", ".join(f"{node} has generation {content[0]}" for node, content in holds.items())
                found.append(f"{path}: {generations}")
        return found

    def lacking(self, operations: Iterable[ObjectOperation], disks: Path) -> list[str]:
        """One line for each replica that holds a head without its body. `disks` has a directory for each node.

        Only bodies of successful writes are looked for. Disks that are elsewhere, or simulated, are passed over.
        """
        bodies = {
            (each.path, each.generation): each.sha256
            for each in operations
            if each.kind == "put" and each.outcome == "ok" and not each.parts
            if IN_HEAD_BYTES_MAX < (each.size_bytes or 0) <= PIECE_BYTES_MAX
        }
        found = []
        in_shards = {file.name.partition(".")[0] for file in disks.glob("**/shards/*")}  # the final reads judge these
        for node, own in sorted(self._held.items()):
            files = {file.name for file in (disks / node).rglob("*") if file.is_file()}
            for path, (generation, _, _) in sorted(own.items()) if files else ():
                digest = bodies.get((path, generation))
                if digest is not None and digest not in files and digest not in in_shards:
                    found.append(f"{node} holds generation {generation} of {path} without its body {digest[:12]}")
        return found


async def await_convergence(held: Held, flush: Callable[[], None]) -> list[str]:
    """Wait until all replicas agree. Returns the differences that remain after CONVERGES_S. See `execute`."""
    clock = asyncio.get_running_loop().time
    end_s = clock() + CONVERGES_S
    flush()
    held.read_on()
    while (apart := held.differences()) and clock() < end_s:
        await asyncio.sleep(LOOK_AGAIN_S)
        flush()
        held.read_on()
    if not apart:
        return []
    more = f", and {len(apart) - SHOWN_MAX} more" if len(apart) > SHOWN_MAX else ""
    return [
        f"replicas of {len(apart)} paths differ {CONVERGES_S:g} s after all faults are healed: "
        + "; ".join(apart[:SHOWN_MAX])
        + more
    ]
