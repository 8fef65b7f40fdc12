"""Writes the events of a node to a trace file, which `checker verify` checks against a TLA+ spec.

    with Trace("run/traces", "n1") as trace:
        event_id = trace.emit("Vote", request.event_id, term=3)
        send(reply, event_id)

Put the id of an event into the messages that its step sends, and let the receiver pass that id as a cause of its own
event. These links order the events of different nodes without clocks.

An event is in the file when `emit` returns, so it survives `kill -9`. The file is not synced to the disk, so a power
cut may lose its end. Amberio's docs/verify/traces.md#add-an-emitter describes the format.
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
    """A writer for the trace file of one incarnation of a node, that is, one run of the node's process.

    Create one `Trace` when the process starts, call `emit` for each step, and call `close` when the process ends
    cleanly. A `with` block closes the trace at its end, even after an exception.

    Threads may share a `Trace`. Signal handlers and forked children must not use it. Only one process at a time may run
    under a node's name.

    Attributes:
        node: The node's name.
        incarnation: 1 for the node's first process, 2 after its first restart, and so on.
        path: The trace file, `<directory>/<node>.<incarnation>.ndjson`.
    """

    def __init__(self, directory: str | os.PathLike[str], node: str) -> None:
        """Create the trace file of the node's next incarnation, and write a `Start` event as its first line.

        The incarnation is the lowest number that has no file yet. Existing trace files are never changed.

        Args:
            directory: The folder `traces` of the run, which is created if necessary. Its file system must support hard
                links.
            node: The node's name, which may contain ASCII letters, digits, `_` and `-`.

        Raises:
            ValueError: The name is empty or contains another character.
            OSError: The file could not be created or written.
        """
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
        """Append one event to the trace, and return the event's id, such as "n1.1.42".

        Call this method before the step becomes visible to other nodes or to clients, and while holding the lock that
        protects the changed state. The event is in the file on return, but is not synced to the disk.

        Args:
            event: The kind of event, which the manifest maps to an action of the spec.
            *causes: The ids of the events that led to this one, such as the event that sent a received message. The
                node's own earlier events precede this one anyway.
            **fields: The event's own fields, as JSON values. The names `node`, `incarnation`, `seq`, `time_ms`, `event`
                and `cause` are reserved.

        Raises:
            ValueError: A field has a reserved name, or a value that JSON forbids, such as NaN. Nothing is written.
            TypeError: A cause is not a string, or a field has a type that JSON lacks. Nothing is written.
            OSError: The write failed, the trace is closed, or the caller is a forked child. After a failed write, every
                later call fails too, because a trace must not have a gap. The node should then stop.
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
        """Write a `Stop` event, which marks a clean end, and close the file.

        No event is written if an earlier write has failed. A second call, or a call in a forked child, does nothing.

        Raises:
            OSError: The event could not be written.
        """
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
