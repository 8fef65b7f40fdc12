"""Incidents with old versions that are flushed from their object's head to registers of their own.

They cover flushes that are very late or never finish, and lost bodies.
"""

import asyncio
import re
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from impl.base.errors import NoQuorum
from impl.base.model import VERSIONS_START, Head
from impl.node.store import Confirm
from impl.node.versions.flusher import Flusher
from impl.node.versions.reading import load_for
from impl.protocol.change import Result
from impl.protocol.operations import Change, Delete
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite

PATH: Final = "bucket/key"
VERSIONS: Final = 10
"""The number of versions that the scripts write in a row, which is more than a head can hold."""


async def flush_is_late(site: IncidentSite) -> None:
    """A flush that resumes after its version was deleted and garbage-collected does not bring the version back."""
    node, ids = site.deployment.runtime("n1").node, await _begin(site)
    head, doomed = await _head(site), ids.pop()
    ids += await _put(site, VERSIONS)
    await _delete(site, doomed)
    await asyncio.sleep(A_WHILE_S)
    await site.deployment.at("n1", node.flusher.flush(PATH, head, everything=True))
    expect("the versions", await _listed(site), ids)
    await _delete_all(site, ids)


async def flush_stops(site: IncidentSite) -> None:
    """No register or part is left behind if the flush of the last version's deletion never runs, or stops halfway."""
    node, (first, *others) = site.deployment.runtime("n1").node, await _begin(site)

    async def write_once(path: str, change: Change, confirm: Confirm | None) -> Result:
        await node.flusher._propose(path, change, None)
        raise NoQuorum("the flush stops here")

    await _delete(site, *others)
    last = Delete("last", version=first)
    last = replace(last, load=await site.deployment.at("n1", load_for(node, PATH, last)))
    head = (await site.deployment.at("n1", node.flusher._propose(PATH, last, None))).head
    assert head is not None
    await _delete_all(site, [])
    with suppress(NoQuorum):
        await site.deployment.at("n1", Flusher(node, write_once).flush(PATH, head))
    await _delete_all(site, [])


async def body_of_version_is_lost(site: IncidentSite) -> None:
    """A version whose body is lost still moves from its object's head to its own register, and can be deleted."""
    ids = await _begin(site)
    site.bodies[PATH] = body = site.rng.randbytes(LARGE)
    ids += await _put(site, 1, body)
    await asyncio.sleep(1.0)
    site.lose_body(PATH)
    later = await _put(site, 2 * VERSIONS)  # the first flush waits for the lost body, and may miss a short deadline
    await asyncio.sleep(A_WHILE_S)
    expect("whether the head still has it", ids[-1] in (await _head(site)).version_ids, False)
    del site.bodies[PATH]
    await _delete_all(site, ids + later)


async def deletes_contend(site: IncidentSite) -> None:
    """Concurrent deletes of an object's old versions through all nodes succeed, although they conflict internally."""
    ids, nodes = await _begin(site), site.cluster.nodes  # so few that the head remembers all deletes

    async def delete(node: str, own: list[int]) -> list[bytes]:
        responses = [await site.client.ask("DELETE", f"/{PATH}?versionId={version}", at=node) for version in own]
        return [each.body for each in responses if each.status != 204]

    errors = await asyncio.gather(*(delete(node, ids[first :: len(nodes)]) for first, node in enumerate(nodes)))
    expect("the errors", [error for own in errors for error in own], [])
    await _delete_all(site, [])


async def _begin(site: IncidentSite) -> list[int]:
    versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    await site.client.create("bucket", versioning=versioning)
    return await _put(site, 1, site.rng.randbytes(LARGE)) + await _put(site, VERSIONS)


async def _put(site: IncidentSite, count: int, body: bytes = b"small") -> list[int]:
    return [
        int((await site.client.must(200, "PUT", f"/{PATH}", body)).headers[b"x-amz-version-id"]) for _ in range(count)
    ]


async def _delete(site: IncidentSite, *ids: int) -> None:
    for version in ids:
        await site.client.must(204, "DELETE", f"/{PATH}?versionId={version}")


async def _delete_all(site: IncidentSite, ids: list[int]) -> None:
    def is_clean(node: str) -> bool:
        has_rows = any(path.startswith((VERSIONS_START, PATH)) for path in site.deployment.rows(node))
        return not has_rows and not site.cluster.sim_node(node).parts()

    await _delete(site, *site.rng.sample(ids, len(ids)))
    await until("no register and no part is left", lambda: all(map(is_clean, site.cluster.nodes)))


async def _head(site: IncidentSite) -> Head:
    head = await site.deployment.at("n1", site.deployment.runtime("n1").node.head(PATH))
    assert head is not None
    return head


async def _listed(site: IncidentSite) -> list[int]:
    page = (await site.client.must(200, "GET", "/bucket?versions")).body
    return [int(each) for each in reversed(re.findall(rb"<VersionId>(\d+)<", page))]


SHAPE: Final = ClusterShape(slots=2, heal_every_s=1.0, parts_grace_s=8.0, tombstone_grace_s=0.5)
INCIDENTS: Final = {
    "flush-is-late": Incident(flush_is_late, SHAPE),
    "deletes-contend": Incident(deletes_contend, SHAPE),
    "flush-stops": Incident(flush_stops, SHAPE),
    "body-of-version-is-lost": Incident(body_of_version_is_lost, SHAPE),
}
