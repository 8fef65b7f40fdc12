"""Incidents in which someone else writes to the origin of an exclusive bucket (docs/operate/archive.md)."""

import asyncio
from dataclasses import replace
from typing import Final

from tracegen.core.cluster import ExistingObject
from tracegen.systems.amberio.scenario import KEY_PREFIX
from tracegen.systems.amberio.scripting import expect, until, versioning
from tracegen.systems.amberio.targets.incidents.archive import BACK, EXISTING, IMPORTING, OLD, ONE, THREE, THROUGH
from tracegen.systems.amberio.targets.incidents.evictions import EVICTING
from tracegen.systems.amberio.targets.incidents.site import A_WHILE_S, Incident, IncidentSite
from tracegen.systems.amberio.workload.exchange import header
from tracegen.systems.amberio.workload.prefill import STATE

THEIRS: Final = b"written by someone else"


async def writes_are_in_conflict(site: IncidentSite) -> None:
    """A write-through over another writer's object gets a 409. Both stay until an operator has chosen one."""
    paths = [f"{method}/{choice}" for method in ("DELETE", "PUT") for choice in ("keep-ours", "take-theirs")]
    await site.put(*paths, size_bytes=4)
    await site.must(404, "POST", f"{STATE}/take-theirs/{paths[0]}")
    for path in paths:
        _write_theirs(site, path)
        site.bodies[path] = body = b"ours" if path.startswith("PUT") else None
        await site.must(409, path.partition("/")[0], path, body or b"")
    await asyncio.sleep(A_WHILE_S)
    expect("the conflicts", await _conflicts(site), paths)
    expect("the origin's objects", [site.archived().get(path, ())[1:] for path in paths], [(THEIRS,)] * len(paths))
    await site.read(*paths)
    for path in paths:
        await _resolve(site, path, path.partition("/")[2])
    expect("the conflicts that are left", await _conflicts(site), [])
    await site.read(*paths)
    await site.put("PUT/take-theirs")


async def versions_are_in_conflict(site: IncidentSite) -> None:
    """Taking another writer's object loses no version that has an id, nor does the next write lose that object."""
    await site.create("bucket", versioning=versioning("Enabled"))
    ours = await site.must(200, "PUT", "/bucket/a", b"ours")
    _write_theirs(site, "bucket/a")
    await _resolve(site, "bucket/a", "take-theirs")
    theirs = await site.must(200, "HEAD", "/bucket/a")
    await site.put("bucket/a")
    for response, body in ((ours, b"ours"), (theirs, THEIRS)):
        target = f"/bucket/a?versionId={header(response, b'x-amz-version-id')}"
        expect("an older version", (await site.must(200, "GET", target)).body, body)


async def label_is_copied(site: IncidentSite) -> None:
    """An object is not ours just because someone has given it the metadata of one of ours."""
    await site.put("source", size_bytes=len(THEIRS))
    await site.put("copied", "edited", size_bytes=1)
    await site.until_shipped()
    for path, source in (("copied", "source"), ("edited", "edited")):
        _write_theirs(site, path, site.archived()[source][0].metadata)
        await site.put(path)
    await asyncio.sleep(A_WHILE_S)
    expect("the conflicts", await _conflicts(site), ["copied", "edited"])
    for path in ("copied", "edited"):
        await _resolve(site, path, "keep-ours")


async def import_is_replaced(site: IncidentSite) -> None:
    """Reading an imported object that someone has replaced gives a 409, one that is deleted a 404. Both are listed."""
    site.bodies |= OLD
    for path in OLD:
        await site.must(200, "HEAD", path)
    await _change_and_read(site, "old/large", "old/small")


async def evicted_body_is_replaced(site: IncidentSite) -> None:
    """Reading an evicted object that someone has replaced gives a 409, one that is deleted a 404. Both are listed."""
    await site.put("a", "b")
    await until("both are evicted", lambda: not site.holders("a") + site.holders("b"))
    await _change_and_read(site, "a", "b")


async def _change_and_read(site: IncidentSite, replaced: str, deleted: str) -> None:
    same_size = site.rng.randbytes(len(site.bodies[replaced] or b""))
    site.archive.hold([ExistingObject(KEY_PREFIX + replaced, same_size, "text/plain")])
    await site.archive.access("somebody").delete_object(KEY_PREFIX + deleted, None)
    for node in site.cluster.nodes:
        await site.must(409, "GET", replaced, at=node)
        await site.must(409, "GET", replaced, at=node, range="bytes=1-2")
        await site.must(404, "GET", deleted, at=node)
    await asyncio.sleep(A_WHILE_S)
    expect("the conflicts", await _conflicts(site), [replaced, deleted])
    for path in (replaced, deleted):
        await site.must(409, "POST", f"{STATE}/keep-ours/{path}")
        await _resolve(site, path, "take-theirs")
    expect("the conflicts that are left", await _conflicts(site), [])


def _write_theirs(site: IncidentSite, path: str, metadata: dict[str, str] | None = None) -> None:
    site.archive.hold([ExistingObject(KEY_PREFIX + path, THEIRS, "text/plain")], metadata)


async def _resolve(site: IncidentSite, path: str, choice: str) -> None:
    if choice == "take-theirs":
        site.bodies[path] = site.archived().get(path, (None, None))[1]
    await site.must(200, "POST", f"{STATE}/{choice}/{path}")
    await asyncio.sleep(1)


async def _conflicts(site: IncidentSite) -> list[str]:
    listed = [each for node in site.cluster.nodes for each in (await site.json(STATE, node))["refused"]]
    return sorted({each["path"] for each in listed if each["is_conflict"]})


FOUR: Final = replace(THREE, nodes=4)
"""So that some requests go to a node that is no replica."""
INCIDENTS: Final = {
    "writes-are-in-conflict": Incident(writes_are_in_conflict, FOUR, THROUGH),
    "versions-are-in-conflict": Incident(versions_are_in_conflict, ONE, THROUGH),
    "label-is-copied": Incident(label_is_copied, ONE, BACK),
    "import-is-replaced": Incident(import_is_replaced, THREE, IMPORTING, EXISTING),
    "evicted-body-is-replaced": Incident(evicted_body_is_replaced, FOUR, EVICTING),
}
