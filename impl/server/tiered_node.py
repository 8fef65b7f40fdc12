"""Combines a server's stores into the single node that its services use (see impl/origin/definition/interface.py)."""

from collections.abc import Sequence
from typing import Literal, NamedTuple, Self

from impl.base.model import Applied, Head, Stored
from impl.node.context import NodeContext
from impl.node.interface import ObjectWriter
from impl.node.node import Node
from impl.node.store import ObjectStore
from impl.origin.definition.interface import Lag, OriginTrouble
from impl.origin.exclusive.store import OriginStore
from impl.services.external_log import BeforeWrite, ExternalLog, LoggedStore

View = Literal["routed", "registers", "log"]
"""The choice of a node's store: by path according to `log.buckets` ("routed"), or one store for all paths."""


class Log(NamedTuple):
    """A node's log tier, and an object store that reads and writes through that log."""

    service: ExternalLog
    store: LoggedStore


class RoutedView(Node):
    """A `RoutedNode` that keeps the paths of logged buckets in the log tier, and all other paths in registers."""

    def __init__(self, context: NodeContext, registers: ObjectStore, log: Log | None, view: View = "routed") -> None:
        self._registers, self._log, self._view = registers, log, view
        self.log_name = log.service.settings.name if log else None
        if log is None or view == "registers":
            super().__init__(context, registers)
        else:
            super().__init__(context, log.store if view == "log" else log.store.beside(registers))

    def is_logged(self, path: str) -> bool:
        if self._log is None or self._view != "routed":
            return self._view == "log"
        return self._log.service.settings.decides(path)

    def stores(self) -> Sequence[Self]:
        views: tuple[View, ...] = ("registers", "log")
        return [type(self)(self._context, self._registers, self._log, each) for each in views] if self._log else [self]

    async def await_log_shipped(self) -> None:
        if self._log is not None:
            await self._log.service.await_shipped()


class TieredView(RoutedView):
    """A `TieredNode`: a routed node whose objects may also be shipped to, and read from, exclusive origins."""

    def __init__(self, context: NodeContext, origins: OriginStore, log: Log | None, view: View = "routed") -> None:
        super().__init__(context, origins, log, view)
        self._origins = origins
        self.cold_tier = self._tiering = origins.tiering

    def lag(self) -> Lag | None:
        return self._tiering.lag() if self._tiering.resolver.tiers() else None

    def origin_trouble(self) -> OriginTrouble | None:
        resolver, limit = self._tiering.resolver, self._tiering.limit
        throttled = next(filter(None, (limit.why_throttled(tier.id) for tier in resolver.tiers())), None)
        return resolver.trouble() or (OriginTrouble(throttled, is_fenced=False) if throttled else None)

    def latest_origin_id(self, path: str) -> str:
        tier = self._tiering.resolver.latest(path)
        return tier.id if tier and tier.bucket else ""

    def is_importing(self) -> bool:
        return not self._tiering.discovery.is_done

    async def awaits_import(self, prefix: str) -> bool:
        return await self._tiering.discovery.may_find(prefix)

    async def await_versions(self, prefix: str) -> None:
        importer = self._tiering.lookup.importer
        for tier in await importer.sources_of(prefix):
            await importer.await_all(tier)

    async def envelope_at_origin(self, path: str) -> str:
        return "" if self.is_logged(path) else await self._tiering.envelope(path)

    async def restore(self, path: str) -> int:
        if self._log is not None and self.is_logged(path):
            return await self._log.store.restore(path)
        return await self._tiering.restorer.restore(path)

    async def ship_again(self, path: str) -> int:
        return await self._origins.replace_copy(path)

    async def confirm_upload_part(self, path: str, stored: Stored) -> None:
        if not self.is_logged(path):
            await self._origins.confirm_upload_part(path, stored)

    async def await_origin(self, path: str, head: Head, applied: Applied) -> None:
        if not self.is_logged(path):
            await self._origins.await_origin(path, head, applied)


def log_with(service: ExternalLog | None, registers: ObjectWriter, before_write: BeforeWrite) -> Log | None:
    """Create an object store on an external log, and return both as a `Log`. Return None if `service` is None."""
    return None if service is None else Log(service, service.store(registers, before_write))
