"""Drawn series of incidents, between which a client uses every feature of a bucket.

A scenario has many clients, few features, and lasts seconds. Here nothing is concurrent, so the model is exact, and
there is time for what takes several steps: an upload copies an evicted object, outlives every disk, and is completed
after versioning was enabled.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final

from tracegen.core.cluster import ExistingObject
from tracegen.systems.amberio.archive import metadata
from tracegen.systems.amberio.scenario import KEY_PREFIX, ArchiveShape, ClusterShape
from tracegen.systems.amberio.scripting import BrokenPromise, expect, until
from tracegen.systems.amberio.targets.incidents.bucket import KEYS, NAME, SIZES, BucketModel
from tracegen.systems.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite
from tracegen.systems.amberio.targets.incidents.version import ENCRYPTION, PLAIN, VersionModel, begin_upload

ROUNDS: Final = 6
REQUESTS: Final = 5
IMPORTED: Final = {key: random.Random(key).randbytes(max(SIZES)) for key in KEYS}

Step = Callable[[], Awaitable[None]]


async def mixed(site: IncidentSite) -> None:
    """Versions, metadata, tags and open uploads outlast any series of outages, new disks, new nodes and evictions."""
    series = _Series(site)
    try:
        await series.run()
    except BrokenPromise as error:
        raise BrokenPromise(f"{error}; after {', '.join(series.taken)}") from None


async def rebuilt_from_the_archive(site: IncidentSite) -> None:
    """After the loss of every disk, a new cluster imports each current version, with its metadata and tags."""
    bucket, nodes = BucketModel(site, {}), site.cluster.nodes
    await site.must(200, "PUT", f"/{NAME}")
    await bucket.delete()
    for _ in range(ROUNDS // 2):
        for step in (*len(KEYS) * [bucket.put], bucket.begin_upload, bucket.complete_upload):
            await step()
        await asyncio.sleep(A_WHILE_S)
        await site.lose_cluster()
        await site.start(*nodes, wait_s=A_WHILE_S)
        bucket.keep_what_is_archived()
        await bucket.read_all()
    await bucket.empty()


async def upload_is_left_open(site: IncidentSite) -> None:
    """All replicas keep the part of an open upload, also those that hold no record of any upload."""
    await site.must(200, "PUT", f"/{NAME}")
    for path in (f"{NAME}/{key}" for key in KEYS):
        upload = await begin_upload(site, path)
        site.bodies[path] = body = site.rng.randbytes(LARGE)
        await site.must(200, "PUT", f"{upload}&partNumber=1", body)
        await asyncio.sleep(2 * A_WHILE_S)
        expect("the copies of the part", len(site.holders(path)), 3)
        await site.must(204, "DELETE", upload)
        site.bodies[path] = None


async def uploads_outlive_a_disk(site: IncidentSite) -> None:
    """A new disk gets the parts of all open uploads, in however many slots."""
    await site.create(NAME)
    for path in (f"{NAME}/{number}" for number in range(8)):
        site.bodies[path] = body = site.rng.randbytes(LARGE)
        await site.must(200, "PUT", f"{await begin_upload(site, path)}&partNumber=1", body)
    await site.stop("n1")
    await site.cluster.lose_disk("n1")
    await site.start("n1")
    expect("the uploads whose part n1 lacks", [path for path in site.bodies if "n1" not in site.holders(path)], [])
    site.bodies.clear()


class _Series:
    """`taken` has the names of its steps so far."""

    def __init__(self, site: IncidentSite) -> None:
        self.taken: list[str] = []
        self._site = site
        self._rng = site.rng
        self._shape = site.cluster.operators.shape
        self._members = list(self._shape.founders)
        self._spares = list(self._shape.node_ids[len(self._members) :])
        self._bucket = BucketModel(site, IMPORTED if site.cluster.archive and site.archived() else {})

    async def run(self) -> None:
        await self._site.must((200, 409), "PUT", f"/{NAME}")
        await asyncio.sleep(1)  # until the import is done
        incidents = (
            self._idle,
            self._one_away,
            self._one_away,
            self._most_away,
            self._new_disks,
            self._power_cut,
            self._bit_rot,
        )
        for _ in range(ROUNDS):
            await self._use()
            await self._take(self._rng.choice((*incidents, self._new_node if self._spares else self._idle)))
        for step in (self._bucket.read_all, self._bucket.abort_upload, self._bucket.complete_all, self._idle):
            await self._take(step)
        await self._away_during(self._bucket.empty, partial(self._site.must, 204, "DELETE", f"/{NAME}"))
        await self._take(self._idle)

    async def _take(self, step: Step) -> None:
        self.taken.append(step.__name__.removeprefix("_"))
        await step()

    async def _use(self) -> None:
        bucket = self._bucket
        often = bucket.put, bucket.put, bucket.put_natively, bucket.copy, bucket.tag, bucket.begin_upload, bucket.read
        less = bucket.switch_versioning, bucket.complete_upload, bucket.delete
        seldom = bucket.delete_version, bucket.delete_several, bucket.abort_upload
        for step in self._rng.choices(3 * often + 2 * less + seldom, k=REQUESTS):
            await self._take(step)

    async def _idle(self) -> None:
        """Long enough to ship, evict, collect and repair."""
        await asyncio.sleep(A_WHILE_S)
        if self._site.cluster.archive is not None:
            await until("the archive has the current versions", self._is_archived)

    async def _one_away(self) -> None:
        await self._away_during(self._use, self._bucket.list_all)

    async def _away_during(self, missed: Step, while_stale: Callable[[], Awaitable[object]]) -> None:
        await self._site.stop(node := self._rng.choice(self._members))
        await missed()
        await self._site.start(node, wait_s=0)
        await while_stale()
        await asyncio.sleep(A_WHILE_S)

    async def _most_away(self) -> None:
        """Three nodes are alone in turn, and must delete nothing that the others know to be needed."""
        for alone in self._members[:3]:
            others = [node for node in self._members if node != alone]
            await self._site.stop(*others)
            await asyncio.sleep(A_WHILE_S)
            await self._site.start(*others)

    async def _new_disks(self) -> None:
        """One after the other, each as soon as the manual allows."""
        await asyncio.sleep(1)
        for node in self._members:
            await self._site.cluster.kill(node)
            await self._site.cluster.lose_disk(node)
            await self._site.start(node, wait_s=0)
            await self._site.cluster.cut_power(node)
            await self._site.start(node)
            await asyncio.sleep(0 if self._shape.code == "none" else A_WHILE_S)

    async def _power_cut(self) -> None:
        await asyncio.gather(*map(self._site.cluster.cut_power, self._members))
        await self._site.start(*self._members)

    async def _bit_rot(self) -> None:
        """All bodies become corrupt on one node, after it has verified some."""
        await self._bucket.read_all()
        await asyncio.sleep(A_WHILE_S)
        disk = self._site.cluster.disk(self._rng.choice(self._members))
        while disk.flip_bit():
            pass
        await self._bucket.read_all()
        await asyncio.sleep(A_WHILE_S)

    async def _new_node(self) -> None:
        """The node that it replaces dies during the move."""
        old, new = self._members.pop(self._rng.randrange(len(self._members))), self._spares.pop()
        await self._site.change(f"limit 50000; replace {old} {new}; sleep 1.5")
        await self._site.cluster.kill(old)
        await self._site.cluster.lose_disk(old)
        await self._use()
        await self._site.change("limit 100000000; finalize" if self._shape.code == "none" else f"dead {old}; finalize")
        self._members.append(new)

    def _is_archived(self) -> bool:
        held = self._site.archived()
        current = {f"{NAME}/{key}": each for key, each in self._bucket.current().items()}

        def is_held(key: str, version: VersionModel) -> bool:
            about, body = held[key]
            has_bytes = (body == version.body) != (ENCRYPTION in version.headers) or not version.body
            has_tag = about.metadata.get(metadata.TAGS, "").removeprefix("tag=") == version.tag
            is_imported = metadata.GENERATION not in about.metadata  # then its tags stay in the cluster
            return has_bytes and (has_tag or is_imported) and about.content_type == version.headers["content-type"]

        is_shipped = not self._site.metric("unshipped") + self._site.metric("quarantined")
        return held.keys() == current.keys() and all(is_held(*each) for each in current.items()) and is_shipped


SHAPE: Final = ClusterShape(nodes=4, spares=1, slots=2, heal_every_s=3.0, parts_grace_s=4.0, tombstone_grace_s=6.0)
EVICTING: Final = ArchiveShape("s3", "write_back", evict_above_bytes=1, request_lifetime_s=2.0)
EXISTING: Final = tuple(
    ExistingObject(f"{KEY_PREFIX}{NAME}/{key}", IMPORTED[key], PLAIN["content-type"]) for key in KEYS
)
SEEDS: Final = range(1, 7)
INCIDENTS: Final = {
    "mixed": Incident(mixed, replace(SHAPE, disks_per_node=2, slots=4), seeds=SEEDS),
    "mixed-on-six-nodes": Incident(mixed, replace(SHAPE, nodes=7, slots=16), seeds=range(1, 4)),
    "upload-is-left-open": Incident(upload_is_left_open, replace(SHAPE, nodes=6, spares=0, slots=16)),
    "mixed-with-stripes": Incident(mixed, replace(SHAPE, code="rs 2+1"), seeds=SEEDS),
    "mixed-with-eviction": Incident(mixed, SHAPE, EVICTING, seeds=SEEDS),
    "mixed-with-a-directory": Incident(mixed, SHAPE, replace(EVICTING, kind="directory", holds=1), EXISTING, SEEDS),
    "rebuilt-from-the-archive": Incident(
        rebuilt_from_the_archive, replace(SHAPE, nodes=3, spares=0), replace(EVICTING, holds=1), seeds=SEEDS
    ),
    "mixed-with-imports": Incident(mixed, SHAPE, replace(EVICTING, mode="write_through", holds=1), EXISTING, SEEDS),
    "uploads-outlive-a-disk": Incident(uploads_outlive_a_disk, ClusterShape(slots=256)),
    "rebuilt-from-a-directory": Incident(
        rebuilt_from_the_archive, replace(SHAPE, nodes=3, spares=0), replace(EVICTING, kind="directory", holds=1)
    ),
}
