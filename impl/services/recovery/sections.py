"""The interface through which optional components save their sections of the checkpoint.

Only a component can read its own registers in a consistent state, so it supplies the `Cut` that takes the snapshot. The
format of the checkpoint (layout.py, contents.py) does not depend on which components are installed. Every node can
therefore verify and restore all sections, and can tell when it must leave a section alone.
"""

from collections.abc import Callable
from dataclasses import dataclass

from impl.base.errors import NotReady
from impl.base.model import Head
from impl.origin.access import OriginAccess
from impl.origin.definition.interface import RoutedNode
from impl.services.recovery.contents import prefixes_of
from impl.services.recovery.extents import Extents
from impl.services.recovery.layout import Section
from impl.services.recovery.publisher import Cut
from impl.services.recovery.record import CheckpointRecord
from impl.services.recovery.store import SectionWriter


@dataclass(frozen=True)
class SectionSources:
    """The services that a component uses to take snapshots of its checkpoint sections.

    Writes through `node` do not wait for the checkpoint, so they can be made during a save.
    """

    origins: OriginAccess
    node: RoutedNode
    extents: Extents


@dataclass(frozen=True)
class CheckpointSection:
    """A component's registration for saving the checkpoint sections whose names begin with `start`."""

    start: str
    cut: Callable[[str], Cut]
    """A function that returns a section's `Cut`, given the part of its name after `start`, such as a bucket name."""
    is_preparatory: Callable[[Head], bool] = lambda head: False
    """A predicate for writes that take effect only through a later write, and so need not wait for the checkpoint."""


@dataclass(frozen=True)
class MissingCut:
    """The cut of a section whose component is not installed.

    If the cluster has any register of the section, both methods raise NotReady. The checkpoint then keeps what was
    saved before, and the node reports that it cannot save the section.
    """

    sources: SectionSources
    name: str

    async def digest(self, record: CheckpointRecord) -> str:
        for prefix in prefixes_of(self.name):
            if (await self.sources.node.list(prefix, 1, None, include_deleted=True)).items:
                raise NotReady(f"this node lacks the component that saves the {self.name}; install it again")
        return ""

    async def take(self, record: CheckpointRecord, writer: SectionWriter) -> Section:
        taken_ms = self.sources.origins.context.clock.now_ms()
        return await writer.finish((), await self.digest(record), taken_ms)
