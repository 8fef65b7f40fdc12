"""Checks a node's master keys against the canary, and rotates them. Spec: KeyRotation.

A rotation seals every data key and credential anew; bodies stay as they are. Its only state is in the canary, so any
node can resume it, and several may run it at once.
"""

import asyncio
from collections.abc import Collection, Iterator
from typing import Final

import structlog
from msgspec.structs import replace
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.api.node_face import ObjectNode
from impl.api.outbox.registers import Outboxes
from impl.background import BackgroundTask
from impl.doors import Clock
from impl.errors import BadSeal, InvalidArgument, KeyUnavailable, NoQuorum, NotReady, Overloaded
from impl.keys.cluster_keys import Canary, ClusterKeys, State, Use
from impl.keys.master import MasterKeys, key_ids_in
from impl.model import CONTROL_START, ENVELOPE, UPLOADS_START, Attributes, Head, head_of
from impl.protocol.change import Condition

PAGE: Final = 256
TRIES_MAX: Final = 16
AGAIN_S: Final = 2.0

log = structlog.get_logger(__name__)


class Rotation(Collector):
    """`task` reads the canary at the start, after a reload, and on request. `grace_s` outlasts any write."""

    def __init__(
        self, node: ObjectNode, keys: ClusterKeys, clock: Clock, grace_s: float, outboxes: Outboxes | None = None
    ) -> None:
        self._outboxes = outboxes or Outboxes(node)
        self.keys = keys
        self.task = BackgroundTask("master keys", self.look, self._rest, rests_first=False)
        self.resealed = 0
        self._node = node
        self._clock = clock
        self._grace_s = grace_s
        self._requested = asyncio.Event()
        self._is_done = False
        self._missing = 0
        self._retiring: Collection[str] = ()
        self._left: dict[str, str | None] = {}
        """For each prefix that is not finished, the last path that is. A pass goes on there after an error."""

    def take_over(self, keys: MasterKeys) -> None:
        """Use the keys of a reloaded configuration, and check them."""
        self.keys.keys = keys
        self._requested.set()

    async def begin(self) -> None:
        """Start to retire all but the first version of each key (spec: Begin). Raises KeyUnavailable."""
        ours = self.keys.keys
        older = {key_id: key.name for key_id, key in ours.by_id.items() if key is not ours.current[key.name]}

        def retiring(canary: Canary) -> Canary:
            self.keys.require(canary)
            for name in older.values():
                canary = self.keys.recorded(canary, ours.current[name])
            canary = {key_id: Use(name) for key_id, name in older.items()} | canary  # imported objects may need them
            return _moved(canary, [key_id for key_id in older if canary[key_id].state == "active"], "retiring")

        await self.keys.change_canary(retiring)
        self._requested.set()

    async def abandon(self, key_id: str) -> None:
        """Stop waiting for a lost key; what it sealed stays unreadable. Raises InvalidArgument if it is not missing."""
        if key_id not in self.keys.missing(await self.keys.canary()):
            raise InvalidArgument(f"{key_id[:80]!r} is not the id of a missing key; see `amberio encryption status`")
        await self.keys.change_canary(lambda canary: _moved(canary, (key_id,), "retired"))
        self._requested.set()

    async def renewed(self, path: str, head: Head) -> Head:
        """An earlier head of a path, as the rotations since would have left it. Raises KeyUnavailable, BadSeal."""
        key_ids = [key_id for key_id, use in (await self.keys.canary()).items() if use.state != "active"]
        versions = []
        for version in head.versions:
            old = _sealed_by(key_ids, path, version.attributes)
            new = {name: await self.keys.resealed(value) for name, value in old}
            attributes = tuple((name, new.get(name, value)) for name, value in version.attributes)
            versions.append(replace(version, attributes=attributes))
        return head_of(head.generation, tuple(versions), head.recent, head.updated_at_ms)

    async def look(self) -> None:
        """Report missing keys; otherwise, finish the rotation that is under way, if any."""
        self._is_done = False
        self._requested.clear()
        if self._node.no_quorum() is not None:
            return
        try:
            canary = await self.keys.canary()
            self._missing = len(self.keys.missing(canary))
            self.keys.require(canary)
        except (NoQuorum, NotReady):
            return  # the usual state of a cluster that is starting
        except KeyUnavailable as error:
            log.error("master keys missing", text=str(error))
        else:
            await self._retire([key_id for key_id, use in canary.items() if use.state == "retiring"])
        self._is_done = True

    def collect(self) -> Iterator[Metric]:
        """The metrics of the master keys."""
        yield metrics.MASTER_KEYS_MISSING.of(self._missing)
        yield metrics.RESEALED.of(self.resealed)

    async def _rest(self) -> None:
        await (self._requested.wait() if self._is_done else self._clock.sleep(AGAIN_S))

    async def _retire(self, key_ids: Collection[str]) -> None:
        """Spec: Start, then Read and Reseal for each path, then Finish."""
        if not key_ids:
            return
        if key_ids != self._retiring:
            await self._clock.sleep(self._grace_s)
            self._retiring, self._left = key_ids, dict.fromkeys((CONTROL_START, UPLOADS_START, ""))
        while self._left:
            await self._reseal_page(next(iter(self._left)), key_ids)
        await self.keys.change_canary(lambda canary: _moved(canary, key_ids, "retired"))
        log.info("master keys retired", key_ids=", ".join(key_ids))

    async def _reseal_page(self, prefix: str, key_ids: Collection[str]) -> None:
        page = await self._node.list(prefix, PAGE, self._left[prefix], True, with_older=True)
        for path, head in page.items:
            for version in head.versions:
                if _sealed_by(key_ids, path, version.attributes):
                    if head.older:  # many amends would push an unconfirmed change out of the head's recent writes
                        await self._outboxes.update(path)
                    await self._reseal(path, version.id, key_ids)
        self._left[prefix] = page.next_after
        if page.next_after is None:
            del self._left[prefix]

    async def _reseal(self, path: str, version_id: int, key_ids: Collection[str]) -> None:
        for _ in range(TRIES_MAX):
            head = await self._node.head(path)
            version = None if head is None else head.at(version_id)
            if version is None or not (old := _sealed_by(key_ids, path, version.attributes)):
                return
            try:
                new = {name: await self.keys.resealed(value) for name, value in old}
            except BadSeal as error:
                log.error("not resealed", path=path, reason=str(error))  # no key opens it, so it needs none
                return
            written = await self._node.amend(
                path,
                condition=Condition("generation_is", generation=version.generation),
                write_id=None,
                version=version_id,
                attributes=tuple((name, new.get(name, value)) for name, value in version.attributes),
            )
            if written.outcome != "refused":
                self.resealed += 1
                return
        raise Overloaded(f"{path!r} is written too often for its key to be rotated")


def _sealed_by(key_ids: Collection[str], path: str, attributes: Attributes) -> Attributes:
    """The attributes that need one of these keys. A client's metadata never does, whatever it looks like."""
    ours = (pair for pair in attributes if pair[0] == ENVELOPE or path.startswith(CONTROL_START))
    return tuple(pair for pair in ours if not key_ids_in(*pair).isdisjoint(key_ids))


def _moved(canary: Canary, key_ids: Collection[str], state: State) -> Canary:
    return canary | {key_id: Use(canary[key_id].name, state) for key_id in key_ids}
