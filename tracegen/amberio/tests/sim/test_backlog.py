"""A node's origin backlog empties without healing, and without any request of a client."""

from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from impl.base.model import NO_BALLOT, Ballot
from impl.protocol.acceptor import on_accept
from impl.protocol.messages import Accept
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.incidents import run
from tracegen.amberio.targets.incidents.site import Incident, IncidentSite


@pytest.mark.deep
@pytest.mark.parametrize("rank", [0, 2], ids=["at the node that ships", "at another replica"])
def test_a_put_that_only_one_replica_accepted_leaves_its_backlog(
    rank: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("a", size_bytes=1)
        await site.until_shipped()
        slot, group = site.deployment.runtime("n1").node.locate("a")
        node = group.nodes[rank]
        store = site.deployment.inside(node).store
        chosen = await site.deployment.at(node, store.registers.read("a"))
        assert chosen.head is not None
        head = replace(chosen.head, generation=chosen.generation + 1)
        site.deployment.traces.end()  # no coordinator has proposed this head
        accept = Accept("a", Ballot(chosen.promised.round + 1, node), head, NO_BALLOT)
        await site.deployment.at(node, store.registers.apply("a", slot, partial(on_accept, request=accept)))
        assert store.registers.backlog.registers == 1
        await until("the backlog is empty", lambda: store.registers.backlog.registers == 0)

    incident = Incident(script, ClusterShape(3, 3, 2, heal_every_s=0.0), OriginShape("s3", "write_back"))
    monkeypatch.setattr(run, "INCIDENTS", {"unchosen": incident})
    assert run_case(Case(1, "incidents", "unchosen"), tmp_path).found == ()
