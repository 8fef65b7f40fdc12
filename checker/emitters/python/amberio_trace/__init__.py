"""Writes a node's causally linked events for `checker verify`. The format is in Amberio's docs/verify/emitters.md.

    with Trace("run/traces", "n1") as trace:
        event_id = trace.emit("Vote", request.event_id, term=3)
        send(reply, event_id)

An event is in the file when `emit` returns, so it survives `kill -9`. It is not synced to the disk.
"""

from __future__ import annotations

import itertools
import json
import os
import re
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

__all__ = ["Trace"]

_RESERVED = frozenset(("node", "incarnation", "seq", "time_ms", "event", "cause"))
_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class Trace:
    """The trace of one incarnation of a node. Threads may share it; signal handlers and forked children may not."""

    def __init__(self, directory: str | os.PathLike[str], node: str) -> None:
        """Begin the node's next incarnation with a `Start` event. Raises OSError, or ValueError for a bad name."""
        if not re.fullmatch(r"[A-Za-z0-9_-]+", node):
            raise ValueError(f"the node is called {node!r}; use letters, digits, _ and -")
        folder = Path(directory)
        folder.mkdir(parents=True, exist_ok=True)
        self.node = node
        self.incarnation = next(n for n in itertools.count(1) if not (folder / f"{node}.{n}.ndjson").exists())
        self.path = folder / f"{node}.{self.incarnation}.ndjson"
        self._seq = 0
        self._pid = os.getpid()
        self._is_writable = True
        self._lock = threading.Lock()
        # The file gets its name once it has a whole line. Unlike a rename, a link never replaces another trace.
        draft = self.path.with_suffix(f".{self._pid}.tmp")
        self._file = draft.open("wb", buffering=0)
        try:
            self.emit("Start", format=1)
            os.link(draft, self.path)
        except OSError:
            self._file.close()
            raise
        finally:
            draft.unlink()

    def emit(self, event: str, /, *causes: str, **fields: object) -> str:
        """Write an event that the events with the ids `causes` have led to, and return its own id.

        Raises ValueError or TypeError, and writes nothing, if a field has a reserved name or is not JSON. Raises
        OSError if the write fails, and from then on: a trace must not have a gap.
        """
        if reserved := _RESERVED.intersection(fields):
            raise ValueError(f"the field name {min(reserved)!r} is reserved; choose another")
        if not all(isinstance(cause, str) for cause in causes):
            raise TypeError(f"the causes are {causes!r}; give ids that `emit` has returned, one in each argument")
        if os.getpid() != self._pid:
            raise OSError(f"{self.path} belongs to the parent process; open a Trace for another node after a fork")
        with self._lock:
            return self._write(event, causes, fields)

    def close(self) -> None:
        """End the trace with a `Stop` event, unless it has failed or ended already. Raises OSError."""
        if os.getpid() != self._pid:
            return
        with self._lock, self._file:
            if self._is_writable:
                self._write("Stop", (), {})
            self._is_writable = False

    def __enter__(self) -> Trace:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _write(self, event: str, causes: Sequence[str], fields: Mapping[str, object]) -> str:
        if not self._is_writable:
            raise OSError(f"{self.path} is closed, or an earlier write has failed")
        seq, time_ms = self._seq + 1, time.time_ns() // 1_000_000
        head = {"node": self.node, "incarnation": self.incarnation, "seq": seq, "time_ms": time_ms}
        rest = (_encode({**head, "event": event, "cause": causes, **fields}) + "\n").encode()
        self._is_writable = False  # stays so if anything interrupts the write: only the last line may be torn
        while rest:
            rest = rest[self._file.write(rest) :]
        self._seq = seq
        self._is_writable = True
        return f"{self.node}.{self.incarnation}.{seq}"
