"""The right behaviour for the known defects of origins. Each test's `reason` is a heading in docs/known-issues.md."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from impl.origin.bucket import labels
from impl.origin.client.link import SILENT_AFTER_S
from impl.origin.tests.test_trouble import DENIED, OK, Store
from integration.origin.real_stores import attach, filled, running_store
from integration.simulation.scripted import simulated
from integration.support import moto_server
from integration.support.attached import Attached, unattached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.scenarios.scenario import OriginShape
from tracegen.amberio.targets.incidents.fences import claim_origin, recover
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.cluster import RouteFaults

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module")
def moto() -> Iterator[Moto]:
    with moto_server.running() as started:
        yield started


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("known"), 1, preset=ADMINISTERED)) as started:
        yield started


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="A late request of a crashed node can undo a flush")
def test_a_deleted_object_does_not_appear_at_the_origin_after_a_flush(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.put("kept", size_bytes=1)
        await site.until_shipped()
        site.origin.route("n1").faults = RouteFaults(late=1.0, late_s=60.0)
        await site.put("deleted", size_bytes=1)
        await until("the shipment is on its way", lambda: site.origin.late)
        await site.cluster.kill("n1")
        site.origin.route("n1").faults = RouteFaults()
        await site.operator.launch("n1")
        await site.delete("deleted")
        expect("the failures", (await site.operator.call("admin:FlushOrigin", bucket="*"))["failed"], {})
        expect("the flushed objects", list(site.archived()), ["kept"])
        await asyncio.sleep(60)
        return list(site.archived())

    assert simulated(script, tmp_path, ONE, OriginShape("s3", "write_back", request_lifetime_s=900)) == ["kept"]


def attach_exclusively(bucket: Attached) -> None:
    expect("the status of attaching", bucket.ask("PUT origin", **bucket.settings(), mode="write_through").status, 200)


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="The next owner of a bucket's name can decrypt its old ciphertext"
)
def test_ciphertext_is_not_decrypted_for_the_next_owner_of_its_buckets_name(nodes: Nodes, moto: Moto) -> None:
    old, new = unattached(nodes, moto), unattached(nodes, moto)
    name = new.name = old.name
    nodes.client(key="AKIAALICE").create_bucket(Bucket=name)
    attach_exclusively(old)
    nodes.client(key="AKIAALICE").put_object(Bucket=name, Key="k", Body=b"salaries", ServerSideEncryption="AES256")
    stolen = old.origin.get_object(Key="k")
    new.origin.put("k", stolen["Body"].read(), Metadata=stolen["Metadata"])
    expect("the exit code of detaching", nodes.amberio("origin", "detach", name, "--objects", "leave").code, 0)
    nodes.client(key="AKIAALICE").delete_bucket(Bucket=name)
    nodes.client(key="AKIABOB").create_bucket(Bucket=name)
    attach_exclusively(new)
    assert nodes.request(f"GET /{name}/k", by="bob").body != b"salaries"


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Unrelated clusters can have the same id")
def test_two_clusters_with_the_same_settings_label_their_objects_differently(
    nodes: Nodes, moto: Moto, tmp_path: Path
) -> None:
    def label_of(cluster: Nodes) -> str:
        attach_exclusively(bucket := unattached(cluster, moto))
        bucket.clients[0].put("k")
        return str(bucket.origin.head_object(Key="k")["Metadata"][labels.CLUSTER])

    with running(Nodes(tmp_path, 1, preset=ADMINISTERED)) as unrelated:
        assert label_of(nodes) != label_of(unrelated)


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A replaced site can acknowledge writes behind a slow origin"
)
def test_a_replaced_site_acknowledges_no_write_while_its_origin_is_only_slow(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        await claim_origin(site)
        await asyncio.sleep(4 * A_WHILE_S)  # An idle site does not notice that it is replaced.
        expect("whether another site has taken over", bool(await recover(site, "successor", 0)), True)
        await site.operator.stop("n1")
        site.origin.route("n1").faults = RouteFaults(slow_s=2 * SILENT_AFTER_S)
        await site.operator.launch("n1")
        return (await site.client.must((201, 409), "PUT", "never-shipped", b"x")).status

    assert simulated(script, tmp_path, ONE, OriginShape("s3", "write_back", request_lifetime_s=900)) == 409


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A policy that denies test writes can degrade a node's health"
)
def test_an_origin_that_takes_writes_below_only_one_prefix_is_healthy() -> None:
    store = Store(lambda url: DENIED if "private" in url or ".amberio/probes/" in url else OK)
    expect("the error of an allowed write", store.request("public", "PUT"), None)
    store.request("private", "PUT")
    assert store.trouble() is None


@pytest.mark.deep
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A key that MinIO hides from its lists gets 404 in an outage"
)
def test_a_ready_pin_has_an_object_below_another_object_at_minio(nodes: Nodes, tmp_path: Path) -> None:
    with running_store("minio", tmp_path) as store:
        bucket = attach(nodes, filled(store, ["p/a"]))
        bucket.clients[0].put("p/a/b", b"hidden")
        bucket.clients[0].head_object(Key="p/a/b")  # waits for the PUT's own HEAD, which could outlast the pin's list
        bucket.admin("POST cache/pin", prefix="p/")
        wait_until(lambda: not bucket.admin("GET cache")["pins"][0]["is_fetching"])
        (pin,) = bucket.admin("GET cache")["pins"]
    assert pin["objects"] == 2 or not pin["is_ready"]


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Evicting an object's metadata forgets its write ids")
def test_the_retry_of_a_write_is_recognised_after_its_metadata_was_evicted(tmp_path: Path) -> None:
    async def put(site: IncidentSite) -> int:
        response = await site.client.must((200, 201), "PUT", "edge/k", b"body", x_amberio_write_id="first")
        return int(json.loads(response.body)["generation"])

    async def script(site: IncidentSite) -> tuple[int, int]:
        await site.operator.reconfigure({"cache": {"size_bytes": 1}, "advanced": {"cache_metadata_bytes_min": 1}})
        await site.operator.attach("edge", "s3://cloud/edge/", mode="write_through")
        await site.operator.await_transfer("edge")
        first = await put(site)
        expect("the generation of a prompt retry", await put(site), first)
        await asyncio.sleep(90)
        expect("the evicted registers", site.deployment.metric("evicted_registers_total"), 1)
        await site.operator.reconfigure({})  # The coordinator may still have the old head in memory.
        return first, await put(site)

    first, retried = simulated(script, tmp_path, ONE)
    assert retried == first
