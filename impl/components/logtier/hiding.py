"""The check that the section `log` of the configuration hides nothing. A node does not run if the check fails.

`log.buckets` chooses between two stores, the log and the registers, and a change of the list moves no data. So adding
the name of an ordinary bucket would hide that bucket, and so would removing the name of a logged one.

The check needs a quorum and the log, which a starting node may lack. Until it has passed, the node serves the buckets
that it finds, but neither reports a bucket as missing nor creates one (see `RoutingStore`).
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Final

import structlog

from impl.base.background import BackgroundTask
from impl.base.errors import AmberioError, ConfigError, NotReady
from impl.base.model import BUCKETS_START, LOGS_START, Head
from impl.components.logtier.objects import LogObjects
from impl.components.logtier.settings import EVERY_BUCKET
from impl.node.interface import ObjectNode
from impl.services.external_log import StartCheck
from impl.services.registers import walk

RETRY_S: Final = 1.0
PAGE_PATHS: Final = 16
NAMED_MAX: Final = 20

First = Callable[[str, str | None], Awaitable[str | None]]
"""A function that returns a store's first path with data, given a prefix and the path after which to begin."""

log = structlog.get_logger(__name__)


class HidingCheck(StartCheck):
    """The check of one node, which is repeated until it has a result. `registers` must read neither log nor origin."""

    def __init__(self, registers: ObjectNode, objects: LogObjects) -> None:
        super().__init__()
        self._registers = registers
        self._objects = objects
        self._has_result = False
        self.tasks = (BackgroundTask("log buckets", self._run_pass, self._wait, waits_first=False),)

    async def require(self) -> None:
        if not self._has_result:
            if reason := await self._why_not():
                self.failure = ConfigError(f"{reason} (docs/use/log-tier.md)")
                self.failed.set()
            self._has_result = True
        if self.failure is not None:
            raise NotReady("the configuration of the log would hide data, so this node stops; see its log")

    async def _run_pass(self) -> None:
        with suppress(AmberioError):  # the health check reports a missing quorum or log
            await self.require()
        self.attempted.set()

    async def _wait(self) -> None:
        if self._has_result:
            await asyncio.get_running_loop().create_future()  # forever
        await self._objects.tier.around.clock.sleep(RETRY_S)

    async def _why_not(self) -> str:
        """Return the reason why the node must not run, or "" if nothing is hidden."""
        settings, in_registers, in_log = self._objects.tier.settings, self._in_registers, self._in_log
        used = {path.removeprefix(LOGS_START) async for path, _ in walk(self._registers, LOGS_START)}
        if former := sorted(used - {settings.name}):
            return f"log.name is {settings.name}, which would hide the buckets of the log {former[0]}; use that name"
        if is_all := EVERY_BUCKET in settings.buckets:
            ordinary = await _names(in_registers)
        else:
            ordinary = [name for name in settings.buckets if await _has(in_registers, name)]
        if names := await _only_hidden(ordinary, in_log):
            return f"log.buckets would hide data that is not in the log: {names}; list only new and logged buckets"
        logged = [] if is_all else [name for name in await _names(in_log) if not settings.decides(f"{name}/")]
        if names := await _only_hidden(logged, in_registers):
            return f"log.buckets would hide data that is in the log: {names}; list every logged bucket"
        return ""

    async def _in_registers(self, prefix: str, after: str | None) -> str | None:
        while True:
            page = await self._registers.list(prefix, PAGE_PATHS, after, False, True)
            found = next((path for path, head in page.items if _is_written(head)), None)
            if found is not None or (after := page.next_after) is None:
                return found

    async def _in_log(self, prefix: str, after: str | None) -> str | None:
        async with aclosing(self._objects.heads(prefix, after, await self._objects.tier.now(), PAGE_PATHS)) as heads:
            async for path, head in heads:
                if _is_written(head):
                    return path
        return None


def _is_written(head: Head) -> bool:
    """Return whether a head has data from a client. An import may have copied any object of the origin."""
    return (not head.deleted or bool(head.version_ids)) and not head.is_imported


async def _only_hidden(hidden: list[str], shown: First) -> str:
    """Return, for a message, the hidden names under which the store that clients see has nothing.

    An earlier release may have left data under one name in both stores. No list can show both, so that is tolerated.
    """
    refused = [name for name in hidden if not await _has(shown, name)]
    if hidden and not refused:
        log.warning("both the log and the ordinary store have these buckets", names=", ".join(hidden[:NAMED_MAX]))
    return ", ".join(refused[:NAMED_MAX])


async def _has(store: First, name: str) -> bool:
    """Return whether a store has a bucket of this name, or objects that the native API has put below the name."""
    return await store(BUCKETS_START + name, None) == BUCKETS_START + name or bool(await store(f"{name}/", None))


async def _names(store: First) -> list[str]:
    """Return the names of a store's buckets, and the first segments of the paths of its objects."""
    names = set()
    for prefix in (BUCKETS_START, ""):
        after = None
        while (path := await store(prefix, after)) is not None:
            name, slash, _ = path.removeprefix(prefix).partition("/")
            names.add(name)
            after = max(path, f"{name}/\U0010ffff") if slash else path
    return sorted(names)
