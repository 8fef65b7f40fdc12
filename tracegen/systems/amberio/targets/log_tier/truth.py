"""What the log really took, and the promises of LogTieringMC.tla for the many runs that TLC does not replay."""

from collections.abc import Collection

import msgspec

from impl.logtier.applier import LogEntry
from impl.logtier.cold.manifest import LogManifest
from impl.logtier.log.interface import BLIND, LogWatermarks
from impl.model import Head


class Truth:
    """`answered` is the highest sequence number that a client was told of. `manifest` is the archive's."""

    def __init__(self) -> None:
        self.problems: list[str] = []
        self.last = self.answered = self.trimmed_by_hand = 0
        self.manifest = LogManifest()
        self._history: dict[str, list[tuple[int, Head]]] = {}

    def require(self, holds: bool, otherwise: str) -> None:
        if not holds:
            self.problems.append(otherwise)

    def appended(self, seq: int, payload: bytes) -> None:
        """The log holds this entry, which may be known already."""
        if seq <= self.last:
            return
        self.last, entry = seq, msgspec.msgpack.decode(payload, type=LogEntry)
        if entry.read_at != BLIND:
            head, history = msgspec.msgpack.decode(entry.value, type=Head), self._history.setdefault(entry.key, [])
            before, found = history[-1] if history else (0, None)
            self.require(before <= entry.read_at, f"a lost update: entry {seq} was decided without entry {before}")
            self.require(not found or found.generation < head.generation, f"entry {seq} uses a generation again")
            history.append((seq, head))

    def objects(self, at: int) -> dict[str, Head]:
        """The heads with versions at a sequence number, in order."""
        newest = {path: [head for seq, head in history if seq <= at][-1:] for path, history in self._history.items()}
        return {path: head for path in sorted(newest) for head in newest[path] if head.version_ids}

    def has(self, write_id: str) -> bool:
        return any(head.last_write_id == write_id for history in self._history.values() for _, head in history)

    def check_marks(self, marks: LogWatermarks) -> None:
        hwm = self.manifest.hwm
        self.require(hwm <= marks.lwm, f"the HWM {hwm} is above the LWM {marks.lwm}")
        self.require(
            marks.trimmed <= max(hwm, self.trimmed_by_hand), f"trimmed to {marks.trimmed}, above the HWM {hwm}"
        )

    def check_archive(self, manifest: LogManifest, stored: Collection[str]) -> None:
        """The archive has changed."""
        before, self.manifest = self.manifest, manifest
        if manifest != before:
            self.require(manifest.version == before.version + 1, f"version {before.version} was overwritten unseen")
            self.require(manifest.term >= before.term, f"term {manifest.term} ships after term {before.term}")
            self.require(manifest.hwm >= before.hwm, f"the HWM went back from {before.hwm} to {manifest.hwm}")
        firsts = [run.first for run in manifest.runs]
        is_chained = firsts == [1, *(run.last + 1 for run in manifest.runs)][:-1]
        self.require(is_chained, f"the runs have a gap or an overlap: they begin at {firsts}")
        missing = [run.name for run in manifest.runs if run.name not in stored]
        self.require(not missing, f"the manifest names what the archive lacks: {missing}")
