"""Combines the stores of a server into the node that its services use. impl/origin/interface.py has its methods."""

from collections.abc import Sequence
from typing import Literal, NamedTuple, Self

from impl.base.model import Applied, Head, Stored
from impl.node.context import NodeContext
from impl.node.interface import ObjectWriter
from impl.node.node import Node
from impl.node.store import ObjectStore
from impl.origin.exclusive.store import OriginStore
from impl.origin.interface import Lag, OriginTrouble
from impl.services.external_log import BeforeWrite, ExternalLog, LoggedStore

View = Literal["routed", "registers", "log"]
"""With `routed`, the setting `log.buckets` selects the store of each path. Otherwise one store has all paths."""


class Log(NamedTuple):
    """A node's log tier, and a store on it."""

    service: ExternalLog
    store: LoggedStore


class RoutedView(Node):
    """A `RoutedNode`: it stores paths in `registers`, except those that the `log` decides."""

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
    """A `TieredNode`: the registers may have exclusive origins."""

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
    """Return a log tier with a store that has these arguments, or None if there is no `service`."""
    return None if service is None else Log(service, service.store(registers, before_write))
