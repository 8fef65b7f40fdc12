"""The job that checks that a node has all necessary master keys, and rotates them. Spec: KeyRotation.tla.

The *canary* is the replicated record of the master keys that the cluster uses. A rotation reseals every data key and
credential with the current master keys, and does not rewrite bodies. The only durable state of a rotation is in the
canary, so any node can resume it, and several nodes may run it concurrently.

A key is retired only after a pass over all stores (impl/services/stores.py) has found that no path needs it, either in
the cluster or at the origin. A path that fails is reported and retried, and does not hold up the others.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice, product
from typing import Final

import structlog
from msgspec.structs import replace
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.environment import Clock
from impl.base.errors import (
    AmberioError,
    BadSeal,
    Conflict,
    InvalidArgument,
    KeyUnavailable,
    NoQuorum,
    NoSuchMasterKey,
    NotReady,
    NotShipped,
)
from impl.base.model import (
    CONTROL_START,
    ENVELOPE,
    SYSTEM_START,
    UPLOADS_START,
    Attributes,
    Version,
    version_path,
)
from impl.keys.cluster_keys import Canary, ClusterKeys, KeyUse, State
from impl.keys.master import MasterKeys, key_ids_in
from impl.node.versions.reading import versions_of
from impl.origin.definition.interface import TieredNode
from impl.protocol.operations import Condition
from impl.protocol.versions import has_history
from impl.services.encryption.envelope import envelope_of
from impl.services.encryption.service import key_name
from impl.services.outbox import Outboxes
from impl.services.registers import amend_version
from impl.services.stores import require_complete, walk_stores

AGAIN_S: Final = 2.0
BLOCKED_AGAIN_S: Final = 30.0
FAILURES_MAX: Final = 2
"""The number of consecutive failures after which a rotation is reported as blocked.

Further attempts are then made `BLOCKED_AGAIN_S` apart.
"""
FAILED_PATHS_MAX: Final = 1000
"""The maximum number of failed paths that are retried individually. If more fail, the whole pass is repeated."""
NAMED_MAX: Final = 20
IMPORT_RECORDED: Final = SYSTEM_START + "import-keys"
"""The path of a register that exists once the canary lists the master keys of all imported objects."""
PREFIXES: Final = (CONTROL_START, UPLOADS_START, "")
"""The path prefixes that can hold sealed secrets, in scan order. Uploads precede the objects that they become."""

log = structlog.get_logger(__name__)


@dataclass
class _Pass:
    """The progress of one pass that reseals everything which the master keys `key_ids` have sealed.

    `left` maps each unfinished (store, prefix) to the last path that is done, or None. `failed` maps each (store, path)
    that may still need one of the keys to its error. If `has_overflowed` is true, `failed` is incomplete.
    """

    key_ids: Collection[str]
    left: dict[tuple[TieredNode, str], str | None]
    failed: dict[tuple[TieredNode, str], str] = field(default_factory=dict)
    has_overflowed: bool = False


class Rotation(Job):
    """The job that reports missing master keys, and reseals secrets so that old master keys can be retired.

    The job reads the canary (the cluster's record of its master keys) at startup, after a reload, and on request.

    Args:
        grace_s: The delay before resealing starts. It must be longer than any write can take.
        before_retiring: Awaited with the ids of the keys just before they are recorded as retired.
    """

    def __init__(
        self,
        node: TieredNode,
        keys: ClusterKeys,
        clock: Clock,
        grace_s: float,
        outboxes: Outboxes,
        before_retiring: Callable[[Collection[str]], Awaitable[None]],
    ) -> None:
        self._outboxes = outboxes
        self.keys = keys
        self.tasks = (BackgroundTask("master keys", self.run_pass, self._wait, waits_first=False),)
        self.resealed = 0
        self._before_retiring = before_retiring
        """A hook that waits until the cluster's checkpoint no longer needs the master keys with the given ids."""
        self._node = node
        self._clock = clock
        self._grace_s = grace_s
        self._requested = asyncio.Event()
        self._is_done = False
        self._missing: list[str] = []
        self._pass: _Pass | None = None
        self._failures = 0
        self._obstacles: list[str] = []

    @property
    def obstacles(self) -> list[str]:
        """The reasons why this node cannot finish a rotation. The list is empty unless attempts fail repeatedly."""
        return self._obstacles if self._failures >= FAILURES_MAX else []

    def problems(self) -> Iterator[str]:
        """Yield a message for the health check if this node lacks master keys, and one if a rotation is blocked."""
        if self._missing:
            yield f"master keys are missing: {', '.join(self._missing)}; add them to its encryption.keys, and reload"
        if self.obstacles:
            yield "a rotation of master keys cannot finish; see `amberio encryption status`"

    def take_over(self, keys: MasterKeys) -> None:
        """Switch to the master keys of a reloaded configuration, and schedule a check that none is missing."""
        self.keys.keys = keys
        self._requested.set()

    async def missing_now(self) -> list[str]:
        """Return the ids of the master keys that the cluster needs and this node lacks.

        The list is also empty if the cluster's record of its keys cannot be read at present.
        """
        if self._node.no_quorum() is None:
            with suppress(AmberioError):  # the task reports them later
                return self.keys.missing(await self.keys.canary())
        return []

    async def begin(self) -> None:
        """Start to retire all but the current version of each master key (`Begin` in KeyRotation.tla).

        The current version is the one that is configured first. Secrets are then resealed in the background.

        Raises:
            KeyUnavailable: This node lacks a master key that the cluster needs.
        """
        ours = self.keys.keys
        older = {key_id: key.name for key_id, key in ours.by_id.items() if key is not ours.current[key.name]}

        def retiring(canary: Canary) -> Canary:
            self.keys.require(canary)
            for name in older.values():
                canary = self.keys.recorded(canary, ours.current[name])
            canary = {key_id: KeyUse(name) for key_id, name in older.items()} | canary  # imported objects may need them
            return _moved(canary, [key_id for key_id in older if canary[key_id].state != "retired"], "retiring")

        await self.keys.change_canary(retiring)
        self._failures = 0
        self._requested.set()

    async def abandon(self, key_id: str) -> None:
        """Record that a lost master key is no longer required. Anything that it sealed stays unreadable.

        Raises:
            InvalidArgument: `key_id` is not the id of a missing key.
        """
        if key_id not in self.keys.missing(await self.keys.canary()):
            raise InvalidArgument(f"{key_id[:80]!r} is not the id of a missing key; see `amberio encryption status`")
        await self.keys.change_canary(lambda canary: _moved(canary, (key_id,), "abandoned"))
        self._requested.set()

    async def renewed(self, path: str, versions: tuple[Version, ...]) -> tuple[Version, ...]:
        """Return saved versions of a path, with each secret resealed whose master key is no longer active.

        The versions are then as the intervening rotations would have left them. The path is not written.

        Raises:
            KeyUnavailable: This node lacks a necessary master key.
            BadSeal: A sealed secret was altered.
        """
        key_ids = [key_id for key_id, use in (await self.keys.canary()).items() if use.state != "active"]
        return tuple(
            [replace(each, attributes=await self._resealed(key_ids, path, each.attributes)) for each in versions]
        )

    async def run_pass(self) -> None:
        """Check for missing master keys, and if there are none, try to finish any rotation in progress."""
        self._is_done = False
        self._requested.clear()
        if self._node.no_quorum() is not None:
            return
        try:
            is_import_recorded = await self._record_imported()
            canary = await self.keys.canary()
            self._missing = self.keys.missing(canary)
            self.keys.require(canary)
        except (NoQuorum, NotReady):
            return  # the usual state of a cluster that is starting
        except KeyUnavailable as error:
            log.error("master keys missing", text=str(error), key_ids=", ".join(self._missing))
        else:
            await self._attempt([key_id for key_id, use in canary.items() if use.state == "retiring"])
        self._is_done = is_import_recorded and not 0 < self._failures < FAILURES_MAX

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics that count missing master keys and resealed versions."""
        yield metrics.MASTER_KEYS_MISSING.of(len(self._missing))
        yield metrics.RESEALED.of(self.resealed)

    async def _wait(self) -> None:
        if not self._is_done:
            await self._clock.sleep(AGAIN_S)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(BLOCKED_AGAIN_S if self._failures or self._missing else None):
                await self._requested.wait()

    async def _record_imported(self) -> bool:
        """Add the master keys of imported objects to the canary, so that they do not count as unused.

        The result is False if the import is still running, in which case the call must be repeated later.
        """
        lag = self._node.lag()
        if lag is not None and lag.discovery == "running":
            return False
        has_keys = len(self.keys.keys.by_id) > 1  # besides the cluster's secret; the walk looks up every object
        if lag is not None and lag.discovery == "done" and has_keys and await self._node.head(IMPORT_RECORDED) is None:
            used: Canary = {}
            async for _, name, value in walk_sealed(self._node):
                with suppress(BadSeal, NoSuchMasterKey):  # no key opens such an envelope
                    if envelope := envelope_of(((name, value),)):
                        used |= dict.fromkeys(key_ids_in(name, value), KeyUse(key_name(envelope.method.key_id)))
            await self.keys.change_canary(lambda canary: used | canary)
            await self._node.put(IMPORT_RECORDED, b"", condition=Condition("absent"), write_id=None, content_type="")
        return True

    async def _attempt(self, key_ids: Collection[str]) -> None:
        try:
            self._obstacles = await self._retire(key_ids) if key_ids else []
        except AmberioError as error:
            self._obstacles = [str(error)]
        self._failures = self._failures + 1 if self._obstacles else 0
        if self._obstacles:
            log.warning("master keys not retired yet", reason=self._obstacles[0])

    async def _retire(self, key_ids: Collection[str]) -> list[str]:
        """Reseal every path that needs one of the master keys, and then mark the keys as retired.

        The spec actions are `Start`, then `Read` and `Reseal` for each path, and then `Finish`.

        Returns:
            Messages about the paths that prevent the retirement, or an empty list if the keys were retired.
        """
        await require_complete(self._node)
        work = self._pass
        if work is None or work.key_ids != key_ids or (work.has_overflowed and not work.left):
            await self._clock.sleep(self._grace_s)
            work = self._pass = _Pass(key_ids, dict.fromkeys(product(self._node.stores(), PREFIXES)))
        for store, path in list(work.failed):
            await self._try_path(work, store, path)
        while work.left:
            await self._reseal_page(work, *next(iter(work.left)))
        lines = [f"{path!r}: {error}" for (_, path), error in islice(work.failed.items(), NAMED_MAX)]
        if work.has_overflowed or len(work.failed) > NAMED_MAX:
            lines.append("more paths have failed; the node's log names them (`not resealed`)")
        if not lines:
            await self._node.await_log_shipped()
            await self._before_retiring(key_ids)
            now_ms = self._node.quorum_time().latest_ms
            await self.keys.change_canary(lambda canary: _moved(canary, key_ids, "retired", now_ms))
            log.info("master keys retired", key_ids=", ".join(key_ids))
        return lines

    async def _reseal_page(self, work: _Pass, store: TieredNode, prefix: str) -> None:
        page = await store.list(prefix, store.advanced.job_page_rows, work.left[store, prefix], True, with_older=True)
        for path, head in page.items:
            # under any key: the origin's copy of a head that is resealed already may not be
            if head.index or any(sealed_in(path, version.attributes) for version in head.versions):
                await self._try_path(work, store, path)
        work.left[store, prefix] = page.next_after
        if page.next_after is None:
            del work.left[store, prefix]

    async def _try_path(self, work: _Pass, store: TieredNode, path: str) -> None:
        """Reseal a path, and record any failure in `work`. Raise the error instead if it affects all paths."""
        try:
            await self._reseal_path(store, path, work.key_ids)
        except AmberioError as error:
            if self._node.no_quorum() or ((lag := self._node.lag()) and lag.trouble):
                raise
            log.warning("not resealed", path=path, reason=str(error))
            if len(work.failed) < FAILED_PATHS_MAX:
                work.failed[store, path] = str(error)
            else:
                work.has_overflowed = True
        else:
            work.failed.pop((store, path), None)

    async def _reseal_path(self, store: TieredNode, path: str, key_ids: Collection[str]) -> None:
        if (head := await store.head(path)) is None:
            return
        async for version in versions_of(store, path, head):
            if _sealed_by(key_ids, path, version.attributes):
                if head.older or head.index:  # many amends would push an unconfirmed change out of the recent writes
                    await self._outboxes.update(path)
                with suppress(NotShipped):  # it is written, and what the origin has is checked next
                    await self._reseal(store, path, version.id, key_ids)
            if has_history(head) and sealed_in(path, version.attributes):
                await self._renew_archived(store, version_path(path, version.id), key_ids)
        await self._renew_archived(store, path, key_ids)

    async def _renew_archived(self, store: TieredNode, path: str, key_ids: Collection[str]) -> None:
        if await _is_needed_by_origin(store, path, key_ids):
            await store.ship_again(path)
            if await _is_needed_by_origin(store, path, key_ids):
                raise Conflict("its copy in the origin still needs the key; write the object again, or delete it")

    async def _reseal(self, store: TieredNode, path: str, version_id: int, key_ids: Collection[str]) -> None:
        async def edit(attributes: Attributes) -> Attributes | None:
            try:
                resealed = await self._resealed(key_ids, path, attributes)
            except BadSeal as error:
                log.error("not resealed", path=path, reason=str(error))  # no key opens it, so it needs none
                return None
            return resealed if _sealed_by(key_ids, path, attributes) else None

        if await amend_version(store, path, version_id, edit):
            self.resealed += 1

    async def _resealed(self, key_ids: Collection[str], path: str, attributes: Attributes) -> Attributes:
        new = {name: await self.keys.resealed(value) for name, value in _sealed_by(key_ids, path, attributes)}
        return tuple((name, new.get(name, value)) for name, value in attributes)


async def _is_needed_by_origin(store: TieredNode, path: str, key_ids: Collection[str]) -> bool:
    return not key_ids_in(ENVELOPE, await store.envelope_at_origin(path)).isdisjoint(key_ids)


def _sealed_by(key_ids: Collection[str], path: str, attributes: Attributes) -> Attributes:
    """Return the attributes that are sealed with one of the given master keys."""
    return tuple(pair for pair in sealed_in(path, attributes) if not key_ids_in(*pair).isdisjoint(key_ids))


def _moved(canary: Canary, key_ids: Collection[str], state: State, retired_ms: int = 0) -> Canary:
    return canary | {key_id: KeyUse(canary[key_id].name, state, retired_ms) for key_id in key_ids}


def sealed_in(path: str, attributes: Attributes) -> Attributes:
    """Return those attributes of a version that hold an encryption envelope or a sealed secret.

    A client's metadata is never included, even if it looks like a sealed secret.
    """
    is_control = path.startswith(CONTROL_START)
    return tuple(pair for pair in attributes if pair[0] == ENVELOPE or (is_control and key_ids_in(*pair)))


async def walk_sealed(node: TieredNode) -> AsyncIterator[tuple[str, str, str]]:
    """Yield (path, attribute name, value) for every envelope and sealed secret, in all versions in all stores.

    Errors from listing the stores propagate.
    """
    for prefix in PREFIXES:
        async for store, path, head in walk_stores(node, prefix):
            async for version in versions_of(store, path, head):
                for name, value in sealed_in(path, version.attributes):
                    yield path, name, value
