"""Nodes test the default origin after their start, and write to one that ignores conditions only with consent."""

import asyncio
from pathlib import Path

import pytest

from impl.origin.exclusive import tier
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite

pytestmark = pytest.mark.gate
THROUGH = OriginShape("s3", "write_through")


def test_a_node_that_starts_in_an_outage_tests_the_origin_afterwards(tmp_path: Path) -> None:
    async def found(site: IncidentSite) -> tuple[bool, list[str]]:
        origin = (await site.operator.call("admin:ListOrigins"))[0]["origin"]
        return origin.get("is_tested", True), origin.get("ignored_conditions", [])

    async def script(site: IncidentSite) -> None:
        site.origin.route("n1").flaw = "delete_ignores_if_match"
        site.origin.faults.outage = "refuses"
        await site.operator.restart("n1")
        expect("the results in the outage", await found(site), (False, []))
        site.origin.faults.outage = None
        await asyncio.sleep(4 * A_WHILE_S)
        expect("the results", await found(site), (True, ["DeleteObject If-Match"]))
        expect("what the test has left", [key for key in site.origin.objects() if "/probes/" in key], [])

    simulated(script, tmp_path, ONE, THROUGH)


@pytest.mark.parametrize(
    ("flaw", "consent", "is_written"),
    [
        ("write_ignores_if_match", "", False),
        ("write_ignores_if_match", "option", True),
        ("write_ignores_if_match", "earlier release", True),
        ("write_ignores_missing_key", "", True),
    ],
)
def test_an_origin_that_overwrites_despite_a_condition_needs_consent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flaw: str, consent: str, is_written: bool
) -> None:
    async def script(site: IncidentSite) -> tuple[bool, list[str]]:
        if consent == "earlier release":  # Such a release has not set the counter.
            monkeypatch.setattr(tier, "_NEEDS_CONSENT", "another counter")
        site.origin.route("n1").flaw = flaw
        await site.operator.reconfigure({"archive": {"allow_unsafe": consent == "option"}})
        response = await site.client.ask("PUT", "k", b"body")
        await asyncio.sleep(A_WHILE_S)
        return response.status == 201, list(site.archived())

    assert simulated(script, tmp_path, ONE, THROUGH) == (is_written, ["k"] * is_written)
