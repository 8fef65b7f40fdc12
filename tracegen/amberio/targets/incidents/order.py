"""An incident in which changes wait for earlier writes (spec/order/Order.tla)."""

import asyncio
from typing import Final

from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, ClusterShape
from tracegen.amberio.targets.incidents.origin import BACK
from tracegen.amberio.targets.incidents.site import A_WHILE_S, Incident, IncidentSite

OLD: Final = tuple(f"bucket/old{number}" for number in range(4))
NEW: Final = "bucket/new"


async def changes_wait(site: IncidentSite) -> None:
    """Overwrites and deletions wait for a new key that the origin refuses, even if a node restarts meanwhile."""
    await site.put(*OLD)
    await site.until_shipped()
    before = {path: site.bodies[path] for path in OLD}
    site.origin.refused_keys.add(KEY_PREFIX + NEW)
    await site.put(NEW)
    await site.put(*OLD[:2])
    await site.operator.restart("n1")
    for path in OLD[1:]:
        await site.delete(path)
    await asyncio.sleep(A_WHILE_S)
    expect("what the origin holds", {path: body for path, (_, body) in site.archived().items()} == before, True)
    site.origin.refused_keys.clear()


INCIDENTS: Final = {"changes-wait": Incident(changes_wait, ClusterShape(5, 3, 2, slots=16), BACK)}
