"""A write-through site acknowledges a change of settings only once its checkpoint has it."""

import asyncio
from pathlib import Path

import pytest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from impl.services.recovery.layout import MANIFEST
from integration.simulation.scripted import simulated
from integration.support import moto_server
from integration.support.attached import attached
from integration.support.cluster import Nodes, boto_client, running, wait_until
from integration.support.lost_site import RECOVERABLE
from tracegen.amberio.targets.incidents.checkpoints import NEVER, PREFIX
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.amberio.targets.incidents.transfers import BUCKET

pytestmark = pytest.mark.gate


async def attach(site: IncidentSite, mode: str) -> None:
    site.client.timeout_s = 120
    await site.operator.reconfigure({"recovery": NEVER})
    await site.operator.attach(BUCKET, f"s3://cloud/{PREFIX}", mode=mode, access_key_id="id", secret_access_key="s")


@pytest.mark.deep
@pytest.mark.parametrize(("mode", "statuses"), [("write_through", [424, 200, 424]), ("write_back", [200, 200, 204])])
def test_an_unsaved_change_takes_effect_and_is_acknowledged_only_with_write_back(
    tmp_path: Path, mode: str, statuses: list[int]
) -> None:
    async def script(site: IncidentSite) -> list[int]:
        await attach(site, mode)
        site.origin.failing_keys.add(PREFIX + MANIFEST)
        return [(await site.client.ask(method, "/other")).status for method in ("PUT", "HEAD", "DELETE")]

    assert simulated(script, tmp_path, ONE) == statuses


@pytest.mark.deep
def test_a_change_outwaits_a_short_failure_of_the_checkpoint(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        await attach(site, "write_through")
        site.origin.refused_keys.add(PREFIX + MANIFEST)
        asyncio.get_running_loop().call_later(3, site.origin.refused_keys.clear)
        await site.client.must(200, "PUT", "/other")
        await site.deployment.lose_site()
        await site.operator.recover_site(f"s3://cloud/{PREFIX}")
        await site.operator.await_health("n1")
        return (await site.client.ask("HEAD", "/other")).status

    assert simulated(script, tmp_path, ONE) == 200


def test_a_change_is_not_acknowledged_while_a_former_origin_has_a_checkpoint_without_it(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        await attach(site, "write_through")
        site.origin.refused_keys.add(PREFIX + MANIFEST)
        await site.operator.change_origin(BUCKET, url="s3://cloud/second/")
        return (await site.client.ask("PUT", "/other")).status

    assert simulated(script, tmp_path, ONE) == 424


@pytest.mark.deep
def test_neither_the_revocation_of_a_key_nor_its_retry_looks_done_before_it_is_saved(tmp_path: Path) -> None:
    with moto_server.running() as moto, running(Nodes(tmp_path, 1, preset=RECOVERABLE)) as site:
        secret = next(key["secret"] for key in RECOVERABLE.keys if key["access_key_id"] == "AKIAROOT")
        iam = boto_client("iam", site.url("n1"), Credentials("AKIAROOT", secret))

        def revoke() -> str:
            with pytest.raises(ClientError) as refusal:
                iam.delete_access_key(UserName="u", AccessKeyId=key)
            return str(refusal.value.response["Error"]["Code"])

        iam.create_user(UserName="u")
        key = iam.create_access_key(UserName="u")["AccessKey"]["AccessKeyId"]
        attached(site, moto, "site/", mode="write_through")
        moto.trouble = lambda _: "cut"
        assert [revoke(), revoke()] == ["NotSaved"] * 2
        assert iam.list_access_keys(UserName="u")["AccessKeyMetadata"] == []
        moto.reset()
        wait_until(lambda: site.amberio("cluster", "checkpoint").code == 0)
        assert revoke() == "NoSuchEntity"
