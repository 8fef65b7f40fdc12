"""The trace of one incarnation, in memory. It checks the order in which the store hands over its events."""

from collections import Counter, defaultdict
from collections.abc import Sequence

from impl.model import Register
from impl.protocol import events
from impl.storage.store import Store
from tracegen.systems.amberio.targets.store.model import Model


class Trace:
    """Implements `impl.trace.Tracer`. `durable` has the events of each disk, by its number."""

    enabled = True

    def __init__(self, store: Store, model: Model) -> None:
        self.durable: defaultdict[int, list[bytes]] = defaultdict(list)
        self.touched: set[str] = set()
        self.flushed_paths: set[str] = set()
        self._flushed: Counter[int] = Counter()
        self._store = store
        self._model = model

    def emit(self, event: events.TraceEvent) -> str:
        return "volatile"

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        self.durable[disk].append(encoded)
        self._model.expect_equal(f"the number of the next event of disk {disk}", commit, len(self.durable[disk]))
        self._model.take_effect(encoded)  # a step does when it is answered
        return encoded.decode()

    def touch(self, path: str, found: Register | None) -> None:
        self.touched.add(path)

    def flush(self) -> None:
        self.flushed_paths |= self.touched
        for disk, durable in self.durable.items():
            self._flushed[disk] = len(durable)
            self._store.disks.prune_events(len(durable), disk)

    def close(self) -> None:
        self.flush()

    def abandon(self) -> None:
        return None

    def complete(self, disk: int, left: Sequence[tuple[int, bytes]]) -> list[bytes]:
        """Take the events that a disk has kept; returns those that are new. It must have all that were not flushed."""
        known, kept = self.durable[disk], dict(left)
        first = min(*kept, self._flushed[disk] + 1, len(known) + 1)
        new = [event for number, event in left if number > len(known)]
        known += new
        self._model.expect_equal(f"the events left on disk {disk}", list(left), list(enumerate(known, 1))[first - 1 :])
        self._flushed[disk] = len(known)
        return new
