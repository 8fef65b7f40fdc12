"""A piece of a run: the events after a checkpoint, up to a consistent cut. Files may begin at any line.

A prefix of a behaviour leads to exactly one state, so a behaviour is accepted if and only if its pieces are, each from
the state in which the one before ended. The rule `begins` is not applied, as it needs whole files.

A key is followed only as long as all that its events depend on is known. If an event names a cause that is not known,
or shows a state that no known event has set (`checkpoint.set_by` in the manifest), it and the key's later events in the
piece are *skipped*: counted, and neither accepted nor refused. So checking can begin at any moment of a system's life,
and covers the keys that are created from then on.
"""

from array import array
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from checker.errors import CannotCheck
from checker.trace.checkpoint import End, Followed, ReplayCheckpoint
from checker.trace.load import COMMON_FIELDS, Event, TraceFile, Traces, require_version, spelled, trace_files
from checker.trace.manifest import Manifest
from checker.trace.mapping import extract
from checker.trace.slots import in_slots
from checker.trace.states import State, pruned, shape_of_state

KEY_EVENTS_MAX: Final = 10_000
"""The maximum number of one key's events that are replayed in one piece of a run. Further events are skipped.

The spec's state grows with each event, and so does the cost of the next event.
"""

KEPT_MIN: Final = 4
"""The number of a key's latest events of each kind and node that a checkpoint keeps regardless of their age."""
KEPT_MAX: Final = 256
"""The maximum number of a key's recent events of each kind and node that a checkpoint keeps."""
RECENT_MS: Final = 10_000
"""The age, at the end of a piece, up to which an event is recent. A checkpoint keeps more of the recent events."""


@dataclass(frozen=True, slots=True)
class _Line:
    """A line of a trace with its common fields parsed. `key` is None if the event applies to all keys."""

    text: str
    id: str
    node: str
    kind: str
    key: str | None
    causes: Sequence[str]
    time_ms: int
    place: tuple[str, int]

    def record(self) -> dict[str, Any]:
        return msgspec.json.decode(self.text, type=dict[str, Any])


class Piece(Traces):
    """The events of a long run since the last checkpoint, loaded so that each key resumes from its saved state.

    The attribute `behaviours` has the event indices to replay for each key. An event that applies to all keys is copied
    for each key. `skipped` counts the events that cannot be checked.

    Args:
        nodes: The system's nodes. Any that the checkpoint lacks have joined since.
        before: The previous checkpoint, which is modified, or None for the first piece.

    Raises:
        CannotCheck: The manifest has no [checkpoint], or the files are malformed or do not continue the checkpoint.
    """

    is_piece = True

    def __init__(
        self, run_dir: Path, manifest: Manifest, nodes: Sequence[str], before: ReplayCheckpoint | None
    ) -> None:
        if manifest.checkpoint is None:
            raise CannotCheck(f"{manifest.path}: has no [checkpoint], so its runs can only be checked whole")
        if before and before.agreed:
            require_version(manifest, before.agreed, "the checkpoint")
        files = trace_files(run_dir / "traces")
        self.checkpoint = before or ReplayCheckpoint(nodes=(), is_whole=False)
        self.checkpoint.admit((*nodes, *(file.node for file in files)), shape_of_state(manifest))
        super().__init__(manifest, self.checkpoint.nodes)
        self.behaviours: list[array[int]] = []
        self.skipped = 0
        self._manifest, self._rules = manifest, manifest.checkpoint
        self._lines: list[_Line] = []
        self._kind_numbers = {kind: number for number, kind in enumerate(self.kinds)}
        self._cut_ms: dict[str, int] = {}
        self._from_first_start: set[str] = set()
        chains = {node: deque[_Line]() for node in self.nodes}
        for file in files:
            chains[file.node].extend(self._read(file))
        if before is None:
            self.checkpoint.is_whole = self._from_first_start == set(self.nodes)
        self._add_all(list(_ordered(chains)))

    def advance(self, ends: Mapping[int, State]) -> ReplayCheckpoint:
        """Update the checkpoint to the end of this piece of the run, and return it.

        `ends` has the final state of each accepted key, by the key's number. Any other replayed key is dropped from the
        checkpoint.
        """
        shape = shape_of_state(self._manifest)
        for key, (name, behaviour) in enumerate(zip(self.keys, self.behaviours, strict=True)):
            if key not in ends or name not in self.checkpoint.keys:
                self.checkpoint.forget(name)
                continue
            lines = [self._lines[index] for index in (*self.earlier[key], *behaviour)]
            kept, state = self._kept(lines), ends[key]
            if len(kept) < len(lines):
                state = pruned(state, shape, self._rules.prune, self._named(kept))
            own = tuple(line.text for line in kept if line.key is not None)
            self.checkpoint.keys[name] = Followed(self.checkpoint.keys[name].is_whole, state, own)
        return self.checkpoint

    def id(self, index: int) -> str:
        return self._lines[index].id

    def place(self, index: int) -> str:
        return "{}:{}".format(*self._lines[index].place)

    def line(self, index: int) -> bytes:
        return self._lines[index].text.encode()

    def node(self, index: int) -> str:
        return self._lines[index].node

    def event(self, index: int) -> Event:
        line, record = self._lines[index], self.record(index)
        return Event(
            node=line.node,
            incarnation=record["incarnation"],
            seq=record["seq"],
            kind=line.kind,
            key=self.keys[self.key[index]],
            cause=tuple(line.causes),
            fields={name: value for name, value in record.items() if name not in COMMON_FIELDS},
            time_ms=line.time_ms,
            file=line.place[0],
            line=line.place[1],
            id=line.id,
        )

    # -- reading

    def _read(self, file: TraceFile) -> Iterator[_Line]:
        """Yield the events of a file that the manifest does not ignore. Raises CannotCheck for an invalid line."""
        with file.path.open("rb") as opened:
            for number, text in enumerate(opened, start=1):
                try:
                    record = msgspec.json.decode(text, type=dict[str, Any])
                    self._continue(file, record)
                    if record["event"] not in self._manifest.ignored:
                        yield self._line(text.decode().rstrip(), record, (str(file.path), number))
                except KeyError as error:
                    raise CannotCheck(f"{file.path}:{number}: the field {error} is missing") from error
                except (msgspec.DecodeError, ValueError) as error:
                    raise CannotCheck(f"{file.path}:{number}: {error}") from error

    def _continue(self, file: TraceFile, record: Mapping[str, Any]) -> None:
        """Record an event as its node's latest in the checkpoint.

        Raises ValueError if it does not continue the trace.
        """
        ends, seq, durable = self.checkpoint.ends, record["seq"], self._manifest.durable
        if (record["node"], record["incarnation"]) != (file.node, file.incarnation):
            raise ValueError("is an event of another node or incarnation")
        if file.node not in ends:
            ends[file.node] = End(file.incarnation, seq - 1)
            self._from_first_start.update([file.node] if (file.incarnation, seq) == (1, 1) else ())
        elif ends[file.node].incarnation < file.incarnation:
            ends[file.node] = End(file.incarnation, 0)
        end = ends[file.node]
        if (file.incarnation, seq) != (end.incarnation, end.seq + 1):
            raise ValueError(f"seq is {seq}, but {file.node}.{end.incarnation}.{end.seq + 1} is next")
        end.seq, self._cut_ms[file.node] = seq, record.get("time_ms", 0)
        if (start := self._manifest.start) and record["event"] == start.event:
            require_version(self._manifest, record, f"{file.path}:1")
            for name in (start.version_field, *start.agreed):
                if (before := self.checkpoint.agreed.setdefault(name, record.get(name))) != record.get(name):
                    raise ValueError(f"{name} is {spelled(record.get(name))}, but was {spelled(before)}")
        if durable and (number := record.get(durable.number)):
            disk = record.get(durable.by, 1)
            if number != end.numbers.get(disk, number - 1) + 1:
                raise ValueError(f"{durable.number} is {number}: a durable event is missing or duplicated")
            end.numbers[disk] = number

    def _line(self, text: str, record: Mapping[str, Any], place: tuple[str, int]) -> _Line:
        node, kind = record["node"], record["event"]
        if kind not in self._manifest.kinds:
            raise ValueError(f"{self._manifest.path} knows no event {kind!r}")
        key = None if kind in self.everywhere else record[self._manifest.split_by or ""]
        name = f"{node}.{record['incarnation']}.{record['seq']}"
        return _Line(text, name, node, kind, key, record.get("cause", ()), record.get("time_ms", 0), place)

    def _restored(self, texts: Sequence[str]) -> list[_Line]:
        return [self._line(text, msgspec.json.decode(text), ("the checkpoint", 0)) for text in texts]

    # -- behaviours

    def _add_all(self, lines: Sequence[_Line]) -> None:
        checkpoint = self.checkpoint
        old, new = self._restored(checkpoint.everywhere), [line for line in lines if line.key is None]
        checkpoint.everywhere = [line.text for line in _complete([*old, *new])]
        own: dict[str, list[_Line]] = {key: [] for key in (checkpoint.keys if new else ())}
        own |= {line.key: [] for line in lines if line.key is not None}
        for line in lines:
            for key in self._keys_of(line, own):
                own[key].append(line)
        prefixes: dict[str, list[_Line]] = {key: [] for key in own}
        for line in old:
            for key in self._keys_of(line, own):
                prefixes[key].append(line)
        is_whole = checkpoint.is_whole
        checkpoint.is_whole &= len(checkpoint.everywhere) == len(old) + len(new)
        parts = {key: self._parts(key, prefixes[key], own[key], is_whole) for key in own}
        # TLC's verdict counts only with a canary, and a key's constants must be known before its first replay
        canaries = {canary.event for canary in self._manifest.canaries}
        ready = {key for key, (state, _, steps) in parts.items() if steps and (state or self._has_params(steps))}
        if not any(line.kind in canaries for key in ready for line in parts[key][2]):
            ready.clear()
        for key, (state, earlier, steps) in parts.items():
            if key in ready:
                self._add(key, state, earlier, steps)
            elif key in checkpoint.keys:
                pending = tuple(map(self._for_one_key, steps))
                checkpoint.keys[key] = msgspec.structs.replace(checkpoint.keys[key], pending=pending)
            else:
                self.skipped += len(steps)

    def _keys_of(self, line: _Line, keys: Mapping[str, object]) -> Sequence[str]:
        if line.key is not None:
            return (line.key,)
        fields, record = self.everywhere[line.kind], line.record()
        return in_slots(keys, record.get(fields.slots), record.get(fields.total, 1), fields.hash, fields.hash_tag)

    def _for_one_key(self, line: _Line) -> str:
        """Return the text of an event without its list of slots, which is too long to keep for each key."""
        if line.key is not None:
            return line.text
        return msgspec.json.encode(line.record() | {self.everywhere[line.kind].slots: None}).decode()

    def _has_params(self, lines: Sequence[_Line]) -> bool:
        return not self._manifest.params or any(line.kind in self.with_params for line in lines)

    def _parts(
        self, key: str, everywhere: list[_Line], new: list[_Line], is_whole: bool
    ) -> tuple[State | None, list[_Line], list[_Line]]:
        """Return a key's saved state, the known events that led to that state, and the events to replay.

        If any of the key's events must be skipped, the key is dropped from the checkpoint.
        """
        if (followed := self.checkpoint.keys.pop(key, None)) is None:
            followed = Followed(is_whole, pending=tuple(line.text for line in everywhere))
        self.checkpoint.keys[key] = followed
        steps = [*self._restored(followed.pending), *new]
        pending = {line.id for line in steps}
        earlier = [*(line for line in everywhere if line.id not in pending), *self._restored(followed.replayed)]
        known = {line.id for line in earlier}
        seen = {(line.kind, node) for line in earlier for node in (line.node, None)}
        for place, line in enumerate(steps):
            is_known = known.issuperset(line.causes) and (followed.is_whole or self._fits(line, seen))
            if place == KEY_EVENTS_MAX or not is_known:
                self.checkpoint.forget(key)
                replayable = [] if self._rules.reads_ahead else steps[:place]
                self.skipped += len(steps) - len(replayable)
                return followed.state, earlier, replayable
            known.add(line.id)
            seen.update(((line.kind, line.node), (line.kind, None)))
        return followed.state, earlier, steps

    def _fits(self, line: _Line, seen: set[tuple[str, str | None]]) -> bool:
        """Return whether the known events of a key can account for the state that an event reports.

        `seen` has both (kind, node) and (kind, None) for each known event.
        """
        kind, record = self._manifest.kinds[line.kind], line.record()
        if kind.causes.each and not any((cause, None) in seen for cause in kind.causes.carries):
            return False
        for field, domain in kind.fields.items():
            if not (value := record.get(field)):
                continue
            if self._manifest.domains[domain].type == "pair" and value[1] not in self.nodes:
                return False
            setters = self._rules.set_by.get(field)
            if setters is None or line.kind in setters.exempt:
                continue
            if not any((each, line.node if setters.own else None) in seen for each in setters.kinds):
                return False
        return True

    def _add(self, name: str, state: State | None, earlier: Sequence[_Line], steps: Sequence[_Line]) -> None:
        key, first = len(self.keys), len(self._lines)
        lines = (*earlier, *steps)
        indices = {line.id: index for index, line in enumerate(lines, start=first)}
        for line in lines:
            self._lines.append(line)
            self.kind.append(self._kind_numbers[line.kind])
            self.key.append(key)
            self.causes.extend(indices[cause] for cause in line.causes if cause in indices)
            self.cause_first.append(len(self.causes))
        self.keys.append(name)
        self.earlier[key] = array("l", range(first, first + len(earlier)))
        self.behaviours.append(array("l", range(first + len(earlier), len(self._lines))))
        if state is not None:
            self.states[key] = state

    # -- what the next checkpoint keeps

    def _kept(self, lines: Sequence[_Line]) -> list[_Line]:
        counts: Counter[tuple[str, str]] = Counter()
        spent: set[str] = set()  # causes that may be named once, of which nothing else would show that they were
        kept = []
        for line in reversed(lines):
            counts[line.kind, line.node] += 1
            is_recent = line.time_ms + RECENT_MS >= self._cut_ms.get(line.node, 0)
            is_latest = counts[line.kind, line.node] <= (KEPT_MAX if is_recent else KEPT_MIN)
            if line.key is None or (is_latest and line.id not in spent):
                kept.append(line)
            elif self._manifest.kinds[line.kind].causes.once:
                spent.update(line.causes)
        return kept[::-1]

    def _named(self, lines: Sequence[_Line]) -> dict[str, set[object]]:
        """Return the values in the fields of these events, grouped by domain."""
        named: dict[str, set[object]] = {domain: set() for domain in self._manifest.domains}
        for line in lines:
            kind = self._manifest.kinds[line.kind]
            for field, value in extract(line.record(), kind.sources).items():
                named[kind.fields[field]].add(tuple(value) if isinstance(value, list) else value)
        return named


def _complete(lines: Sequence[_Line]) -> list[_Line]:
    """Return the events that no chain of causes connects to an unknown event.

    The other events are dropped because no new key could be followed past them.
    """
    known = {line.id for line in lines}
    doubtful = {cause for line in lines for cause in line.causes} - known
    while found := [line for line in lines if line.id in known and not doubtful.isdisjoint((line.id, *line.causes))]:
        known.difference_update(line.id for line in found)
        doubtful.update(name for line in found for name in (line.id, *line.causes))
    return [line for line in lines if line.id in known]


def _ordered(chains: Mapping[str, deque[_Line]]) -> Iterator[_Line]:
    """Yield the events so that each follows its causes and its node's earlier events.

    Raises CannotCheck for a cycle.
    """
    waiting = {line.id for chain in chains.values() for line in chain}
    while left := len(waiting):
        for chain in chains.values():
            while chain and waiting.isdisjoint(chain[0].causes):
                waiting.remove(chain[0].id)
                yield chain.popleft()
        if len(waiting) == left:
            blocked = ", ".join(chain[0].id for chain in chains.values() if chain)
            raise CannotCheck(f"the causes contradict the nodes' own order: {blocked} wait for each other")
