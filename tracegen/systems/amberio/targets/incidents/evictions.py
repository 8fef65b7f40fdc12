"""Incidents with bodies that only the archive has, or that a node is about to leave to it (docs/operate/archive.md)."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final

from tracegen.systems.amberio.scenario import KEY_PREFIX
from tracegen.systems.amberio.scripting import completion, expect, until, versioning
from tracegen.systems.amberio.targets.incidents.archive import BACK, EXISTING, IMPORTING, OLD, ONE, THREE
from tracegen.systems.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite
from tracegen.systems.amberio.targets.incidents.uploads import begin_upload
from tracegen.systems.amberio.workload.exchange import header


async def eviction_is_not_confirmed(site: IncidentSite) -> None:
    """A body is not evicted while the archive does not answer, nor once the archive has lost it."""
    await site.put("a")
    await asyncio.sleep(A_WHILE_S)
    await site.archive.access("somebody").delete_object(f"{KEY_PREFIX}a", None)
    site.archive.faults.outage = "refuses"
    await site.put("b", "c")
    await asyncio.sleep(2 * A_WHILE_S)
    site.archive.faults.outage = None
    await until("another body is evicted", lambda: not site.holders("b"))
    await site.read("a")
    await site.put("a")


async def imports_are_evicted(site: IncidentSite) -> None:
    """What a node has cached of an imported body is evicted like any other, also if it is not a replica."""
    site.bodies |= OLD
    for node in site.cluster.nodes:
        await site.must(200, "GET", "old/large", at=node)
    await until("all caches are empty", lambda: not site.holders("old/large"))


async def import_is_read_in_ranges(site: IncidentSite) -> None:
    """Concurrent readers of an imported object get their own ranges."""
    await site.put("a", size_bytes=3 * LARGE)
    await site.lose_cluster()
    await site.start("n1")

    async def read(first: int) -> None:
        response = await site.must(206, "GET", "a", range=f"bytes={first}-")
        expect(f"the bytes from {first} on", response.body, (site.bodies["a"] or b"")[first:])

    await asyncio.gather(*map(read, range(0, 3 * LARGE, LARGE)))


async def older_version_is_lost(site: IncidentSite) -> None:
    """The archive has only the current version, so a node that loses an older one fetches it from a replica."""
    await site.create("bucket", versioning=versioning("Enabled"))
    await site.put("bucket/a")
    older = site.bodies["bucket/a"]
    await site.must(200, "PUT", "/bucket?versioning", versioning("Suspended").encode())
    await site.put("bucket/a")
    await until("the current version is evicted", lambda: not site.holders("bucket/a"))
    site.bodies["bucket/a"] = older
    site.lose_body("bucket/a", "n1")
    await until("n1 has the older one again", lambda: "n1" in site.holders("bucket/a"))
    await site.must(204, "DELETE", "/bucket/a?versionId=null")


async def reader_hangs_up(site: IncidentSite) -> None:
    """A reader that gives up does not cancel a fetch that others wait for."""

    async def give_up() -> bool:
        with suppress(TimeoutError):
            await asyncio.wait_for(site.running("n1").node.restore("a"), 0.1)
        return True

    await site.put("a")
    await until("it is evicted", lambda: not site.holders("a"))
    site.archive.route("n1").faults.slow_s = 0.3
    _, response = await asyncio.gather(site.at("n1", give_up()), site.ask("GET", "a"))
    expect("the other reader's body", response.body, site.bodies["a"])


async def part_occurs_twice(site: IncidentSite) -> None:
    """An evicted body can be read though two of its parts are equal."""
    await site.create("bucket")
    upload, parts = await begin_upload(site, "bucket/a"), {1: b"again", 2: b"again", 3: b"last"}
    sent = {at: await site.must(200, "PUT", f"{upload}&partNumber={at}", part) for at, part in parts.items()}
    await site.must(200, "POST", upload, completion((at, header(sent[at], b"etag")) for at in parts).encode())
    site.bodies["bucket/a"] = b"".join(parts.values())
    await asyncio.sleep(A_WHILE_S)


async def import_is_corrupt(site: IncidentSite) -> None:
    """A new cluster does not serve an object that is corrupt in the archive of the old one."""
    await site.put("a")
    await site.lose_cluster()
    site.archive.flip_bit(f"{KEY_PREFIX}a")
    await site.start("n1")
    await site.must(500, "GET", "a")
    await site.put("a")


EVICTING: Final = replace(BACK, evict_above_bytes=1)
INCIDENTS: Final = {
    "eviction-is-not-confirmed": Incident(eviction_is_not_confirmed, ONE, replace(BACK, evict_above_bytes=2 * LARGE)),
    "imports-are-evicted": Incident(
        imports_are_evicted, replace(THREE, nodes=4, parts_grace_s=0), replace(IMPORTING, evict_above_bytes=1), EXISTING
    ),
    "older-version-is-lost": Incident(older_version_is_lost, THREE, EVICTING),
    "part-occurs-twice": Incident(part_occurs_twice, ONE, EVICTING),
    "reader-hangs-up": Incident(reader_hangs_up, ONE, EVICTING),
    "import-is-read-in-ranges": Incident(import_is_read_in_ranges, ONE, IMPORTING, seeds=range(1, 7)),
    "import-is-corrupt": Incident(import_is_corrupt, ONE, IMPORTING),
}
