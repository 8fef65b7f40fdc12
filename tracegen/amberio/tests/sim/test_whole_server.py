"""A simulated node is the server that the program runs, with its admin API and its audit log."""

import json
from pathlib import Path

import pytest

from tracegen.amberio.cluster.node_config import ACCESS_KEYS
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.incidents import run
from tracegen.amberio.targets.incidents.site import Incident, IncidentSite


def test_the_admin_api_drains_a_simulated_node_and_audits_that(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("a")
        url, body, token = "/_admin/v1/nodes/n1", b'{"draining": true}', f"Bearer {ACCESS_KEYS[0]['token']}"
        assert (await site.client.ask("PUT", f"{url}/drain", body, at="n1")).status == 403
        assert (await site.client.ask("PUT", f"{url}/drain", body, at="n1", authorization=token)).status == 200
        assert "n1" not in site.deployment.ready()
        events = json.loads((await site.client.ask("GET", f"{url}/audit", at="n1", authorization=token)).body)
        assert sorted(event["kind"] for event in events) == ["change", "denial"]
        await site.client.ask("PUT", f"{url}/drain", b'{"draining": false}', at="n1", authorization=token)

    monkeypatch.setattr(run, "INCIDENTS", {"drained": Incident(script, ClusterShape(3, 3, 2))})
    assert run_case(Case(1, "incidents", "drained"), tmp_path).found == ()
