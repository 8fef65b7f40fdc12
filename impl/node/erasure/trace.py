"""Traces which stripes a replica's committed heads refer to, for spec/striping/manifest.toml.

The events follow the commits of registers. They are thus independent of the scan behind `DenyStripe`, which they check.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from impl.base.model import UPLOAD_PARTS_START, Register
from impl.node.context import NodeContext
from impl.node.erasure.holder import traced
from impl.protocol import stripe_events as events
from impl.protocol.striping import stripes_of
from impl.storage.disks import DataDisk

PATHS_MAX: Final = 2**14
"""The maximum number of paths whose references are traced at one time."""


class _References(NamedTuple):
    task: events.Task
    stripes: list[str]
    disk: DataDisk


class ReferenceTrace:
    """Emits `ReferenceStripe` and `ReleaseStripe` for the heads that this process commits, if everything is traced."""

    def __init__(self, context: NodeContext, new_task: Callable[[], events.Task]) -> None:
        self._store = context.store
        self._topology = context.topology
        self._tracer = context.tracer
        self._new_task = new_task
        self._by_path: dict[str, _References] = {}
        if self._tracer.is_complete:
            self._store.registers.follow(self._on_step)

    def release_uncertain(self) -> None:
        """Release the references that a scan may rightly have missed, although no step has ended them yet.

        A scan can see a commit before the event loop does, and a replaced disk loses its heads without any step.
        """
        for path, references in list(self._by_path.items()):
            if self._store.registers.is_changing(path) or self._store.disks.of_path(path) is not references.disk:
                self._release(path)

    def _on_step(self, path: str, _old: Register, new: Register) -> None:
        # `_old` is of no use, because it is empty if the row was corrupt.
        stripes = [traced(self._topology.locate(path)[0], stripe) for stripe in stripes_of(new.head)]
        if path in self._by_path:
            if self._by_path[path].stripes == stripes:
                return
            self._release(path)
        if stripes and not path.startswith(UPLOAD_PARTS_START) and len(self._by_path) < PATHS_MAX:
            task = self._new_task()
            self._by_path[path] = _References(task, stripes, self._store.disks.of_path(path))
            for stripe in stripes:
                self._tracer.emit(events.ReferenceStripe(stripe=stripe, task=task))

    def _release(self, path: str) -> None:
        task, stripes, _ = self._by_path.pop(path)
        for stripe in stripes:
            self._tracer.emit(events.ReleaseStripe(stripe=stripe, task=task))
