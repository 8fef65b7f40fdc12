"""Incidents in which the versions of a bucket are at its exclusive origin (docs/operate/origins.md#versions)."""

import asyncio
import re
from collections import defaultdict
from contextlib import suppress
from typing import Final
from zlib import crc32

from tracegen.amberio.cluster.origin.records import RESERVED, is_reserved, versions_in
from tracegen.amberio.cluster.scripting import expect, until, xml
from tracegen.amberio.targets.incidents.origin import FORGETTING
from tracegen.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite
from tracegen.amberio.targets.incidents.transfers import BUCKET, KEYS, MODES, held, live, prepare

PATHS: Final = [f"{BUCKET}/{key}" for key in KEYS[-3:]]
_TAGS: Final = xml(Tagging=xml(TagSet=xml(Tag=xml(Key="k", Value="v")))).encode()


class VersionedClient:
    """A client that changes the versions of a few objects, and tracks which versions must exist.

    Attributes:
        versions: For each path, the bodies by version id, oldest first. A delete marker has the body b"".
    """

    def __init__(self, site: IncidentSite) -> None:
        self._site = site
        self.versions = {path: {"null": site.bodies[path] or b""} for path in PATHS}

    async def set_versioning(self, status: str) -> None:
        document = xml(VersioningConfiguration=xml(Status=status)).encode()
        await self._site.client.must(200, "PUT", f"/{BUCKET}?versioning", document)

    async def write(self, path: str, size_bytes: int) -> None:
        """Write a new version with a random body, or a delete marker if `size_bytes` is 0."""
        body = self._site.rng.randbytes(size_bytes)
        response = await self._site.client.must((200, 204), "PUT" if body else "DELETE", f"/{path}", body)
        self.versions[path].pop(version := response.headers.get(b"x-amz-version-id", b"null").decode(), None)
        self.versions[path][version], self._site.bodies[path] = body, body or None

    async def remove(self, path: str, version: str) -> None:
        await self._site.client.must(204, "DELETE", f"/{path}?versionId={version}")
        del self.versions[path][version]
        self._site.bodies[path] = [b"", *self.versions[path].values()][-1] or None

    async def change(self, count: int) -> None:
        """Make `count` random changes, each of which creates, tags or removes a version.

        No path loses its last two versions, so the origin keeps version records for it.
        """
        rng = self._site.rng
        for _ in range(count):
            version = rng.choice(list(own := self.versions[path := rng.choice(PATHS)]))
            if len(own) < 3 or rng.random() < 0.5:
                await self.write(path, rng.choice((0, 999, LARGE)))
            elif own[version] and rng.random() < 0.5:
                await self._site.client.must(200, "PUT", f"/{path}?tagging&versionId={version}", _TAGS)
            else:
                await self.remove(path, version)

    async def read(self) -> None:
        """Read every tracked version, and raise BrokenPromise if one is missing or has the wrong body."""
        for path, own in self.versions.items():
            for version, body in own.items():
                found = await self._site.client.must(200 if body else 405, "GET", f"/{path}?versionId={version}")
                expect(f"whether {path} has the body of {version}", not body or found.body == body, True)

    def check(self, prefix: str) -> None:
        """Raise BrokenPromise unless the origin holds exactly the expected versions and objects under a prefix."""
        wanted = {path: sorted(map(crc32, own.values())) for path, own in self.versions.items()}
        found = recoverable(self._site, prefix)
        expect(f"the versions in {prefix}", {path: sorted(found[path]) for path in PATHS}, wanted)
        expect(f"the objects in {prefix}", held(self._site, prefix), live(self._site))


async def versions_follow_their_bucket(site: IncidentSite) -> None:
    """Each new origin gets all of a bucket's versions, even as they change, and a detach fetches evicted ones back."""
    await prepare(site)
    client = VersionedClient(site)
    await client.set_versioning("Enabled")
    await client.change(12)
    await client.write(PATHS[0], 0)
    for begin, prefix in ((site.operator.attach, "first/"), (site.operator.change_origin, "second/")):
        await begin(BUCKET, url=f"s3://cloud/{prefix}", mode=site.rng.choice(MODES))
        await client.change(site.rng.choice((0, 8)))
        await site.operator.await_transfer(BUCKET)
        expect("what is not flushed", await site.operator.flush(BUCKET), {})
        client.check(prefix)
        await until("all is evicted", lambda: not any(site.cluster.sim_node(at).parts() for at in site.cluster.nodes))
        await client.read()
        await client.set_versioning(site.rng.choice(("Enabled", "Suspended")))
    await site.operator.detach(BUCKET, waits=False)
    await client.change(site.rng.choice((0, 8)))
    await site.operator.await_detached(BUCKET)
    site.origin.faults.outage = "refuses"
    await client.read()


async def versions_arrive_in_order(site: IncidentSite) -> None:
    """The origin always has a key's old versions or their successor, and with write-through all acknowledged ones."""
    await prepare(site)
    await site.operator.attach(BUCKET, "s3://cloud/first/", mode="write_back")
    await site.operator.await_transfer(BUCKET)
    client, origin, states = VersionedClient(site), site.origin, []
    await client.set_versioning("Enabled")
    origin.on_change = lambda: states.append(recoverable(site, "first/"))
    origin.faults.slow_s = 0.2
    for removes in (False, True):
        before = {path: dict(own) for path, own in client.versions.items()}
        for path in PATHS:
            await client.write(path, LARGE)
            await client.write(path, 999)
            for version in before[path] if removes else ():
                await client.remove(path, version)
        expect("what is not flushed", await site.operator.flush(BUCKET), {})
        for path, own in client.versions.items():
            needed = {*map(crc32, before[path].values())}
            safe = (needed <= {*at[path]} or (removes and crc32([*own.values()][-1]) in at[path]) for at in states)
            expect(f"whether {path} could be recovered at all times", all(safe), True)
        expect("whether a record lacked its body", any(-1 in own for at in states for own in at.values()), False)
        states.clear()
    origin.faults.slow_s = 0
    await site.operator.change_origin(BUCKET, mode="write_through")
    for _ in range(12):
        await client.change(1)
        client.check("first/")
    await asyncio.sleep(2 * A_WHILE_S)
    large = sum(len(body) == LARGE for own in client.versions.values() for body in own.values())
    expect("the separate bodies", sum(f"{RESERVED}bodies/" in key for key in origin.objects()), large)
    await site.operator.detach(BUCKET)


async def versions_outlast_failed_writes(site: IncidentSite) -> None:
    """The origin keeps deleted versions until it has the new version, even if writing that one has failed."""
    await prepare(site)
    await site.operator.attach(BUCKET, "s3://cloud/first/", mode="write_through")
    await site.operator.await_transfer(BUCKET)
    client, origin, path = VersionedClient(site), site.origin, PATHS[0]
    await client.set_versioning("Enabled")
    await client.write(path, 999)
    folder, _, number = max(key for key in origin.objects() if is_reserved(key) and "/versions/" in key).rpartition("/")
    origin.failing_keys.add(f"{folder}/{int(number) - 1}")  # the next version's record, as their names count down
    site.bodies[path] = body = site.rng.randbytes(999)
    await site.client.must(503, "PUT", f"/{path}", body)  # No barrier waits for it, as it is not acknowledged.
    for version in (old := client.versions[path]):
        await site.client.must(503, "DELETE", f"/{path}?versionId={version}")
    await asyncio.sleep(2 * A_WHILE_S)
    expect("the versions at the origin", {*recoverable(site, "first/")[path]}, {*map(crc32, old.values())})
    origin.failing_keys.clear()
    await until("only the successor is left", lambda: recoverable(site, "first/")[path] == [crc32(body)])
    await site.operator.detach(BUCKET)


async def site_is_lost_midway(site: IncidentSite) -> None:
    """With write-through, a site lost at any moment, even during a change of origin, loses no acknowledged version."""
    origin = site.origin
    site.operator.configure({"recovery": {"enabled": True, "lease_s": 1}})
    await prepare(site)
    await site.operator.attach(BUCKET, "s3://cloud/first/", mode="write_through")
    await site.operator.await_transfer(BUCKET)
    client = VersionedClient(site)
    await client.set_versioning("Enabled")
    await client.change(9)
    await client.write(PATHS[0], 0)
    if (prefix := site.rng.choice(("first/", "second/"))) == "second/":
        origin.refused_keys.add(f"second/{KEYS[0]}")  # so the move cannot end
        await site.operator.change_origin(BUCKET, url="s3://cloud/second/")
        await asyncio.sleep(site.rng.uniform(0, 3))
        await site.put(f"{BUCKET}/new")

    async def write(path: str) -> None:
        while True:
            await client.write(path, site.rng.choice((0, 999, LARGE)))

    origin.refused_keys.add(prefix + KEYS[-3])  # so this write gets its record, but not its ordinary object
    await site.client.ask("PUT", f"/{PATHS[0]}", b"not acknowledged")
    with suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*map(write, PATHS[1:])), site.rng.uniform(0.5, 1))
    await site.deployment.lose_site()
    await asyncio.sleep(1)
    manifests = [about for key, (about, _) in origin.objects().items() if key.endswith(f"{RESERVED}site/manifest")]
    url = "s3://cloud/" + max(manifests, key=lambda about: about.size_bytes).key.partition(RESERVED)[0]
    origin.refused_keys.clear()
    await site.operator.recover_site(url)
    await site.operator.await_health(*site.cluster.nodes)
    listed = (await site.client.must(200, "GET", f"/{BUCKET}?versions")).body.decode()
    for path, own in client.versions.items():
        ids = set(re.findall(f"<Key>{path.partition('/')[2]}</Key><VersionId>(\\w+)", listed))
        expect(f"the versions of {path} that are lost", own.keys() - ids, set())
        for version in ids - own.keys():  # it was not acknowledged
            found = await site.client.must((200, 405), "GET", f"/{path}?versionId={version}")
            own[version] = found.body if found.status == 200 else b""
            site.bodies[path] = own[version] or None
    await site.read(*site.bodies)
    await site.operator.await_transfer(BUCKET)
    for count in (0, 6):
        await client.change(count)
        expect("what is not flushed", await site.operator.flush(BUCKET), {})
        client.check(prefix)
    await site.operator.detach(BUCKET)
    await client.read()


def recoverable(site: IncidentSite, prefix: str) -> defaultdict[str, list[int]]:
    """Return, by path, the CRC-32 of each version that a recovery would find under a prefix at the origin.

    A version whose body is missing has the value -1.
    """
    contents = {key: body for key, (_, body) in site.origin.objects().items() if key.startswith(prefix)}
    found = defaultdict[str, list[int]](list)
    for version in versions_in(contents):
        found[version.path].append(-1 if version.body is None else crc32(version.body))
    for key in (key for key in contents if not is_reserved(key)):
        found.setdefault(f"{BUCKET}/{key.removeprefix(prefix)}", [crc32(contents[key])])
    return found


INCIDENTS: Final = {
    "versions-follow-their-bucket": Incident(versions_follow_their_bucket, FORGETTING, seeds=range(1, 4)),
    "versions-arrive-in-order": Incident(versions_arrive_in_order, FORGETTING),
    "versions-outlast-failed-writes": Incident(versions_outlast_failed_writes, FORGETTING),
    "site-is-lost-midway": Incident(site_is_lost_midway, FORGETTING, seeds=range(1, 4)),
}
