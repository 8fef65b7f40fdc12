"""A site that has been replaced serves no client while its origin answers, and clients go on in an outage."""

import asyncio
import base64
import hashlib
import json
import re
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import msgspec
import pytest

from impl.base.errors import Fenced
from impl.components.volumes.component import RunningVolumes
from impl.origin.remote.bucket.fence import FENCE_KEY, FenceRecord, SiteIdentity
from impl.origin.remote.client.link import SILENT_AFTER_S
from integration.simulation.scripted import simulated
from integration.support import moto_server
from integration.support.attached import attached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.lost_site import RECOVERABLE
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, NO_ORIGIN, ModeRule, OriginShape
from tracegen.amberio.targets.incidents.checkpoints import BLOCK, LAYOUT, VOLUME_BYTES
from tracegen.amberio.targets.incidents.fences import SILENT_S, claim_origin, recover
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.bandwidth import SharedLink
from tracegen.core.cluster import Response, RouteFaults

pytestmark = pytest.mark.gate

WRITE_BACK = OriginShape("s3", "write_back", request_lifetime_s=900)
LEASE_S = 10
MODES = ("write_through", "write_back", "none")
SLOW_LINK = 2_000_000 // 8
TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
RETENTION = b"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2100-01-01T00:00:00Z</RetainUntilDate></Retention>"


async def own_origin(site: IncidentSite) -> None:
    """Make the site take its default origin's fence, with leases of the default length."""
    site.client.timeout_s = 120
    await site.operator.reconfigure({"recovery": {"enabled": True, "lease_s": LEASE_S}})
    await site.put("first", size_bytes=1)
    await site.until_shipped()


def is_success(response: Response) -> bool:
    return 200 <= response.status < 300 and b"<Error>" not in response.body


async def with_md5(site: IncidentSite, method: str, target: str, body: bytes, **headers: str) -> Response:
    md5 = base64.b64encode(hashlib.md5(body).digest()).decode()
    return await site.client.ask(method, target, body, content_md5=md5, **headers)


async def prepared_writes(site: IncidentSite, folder: str) -> dict[str, Callable[[], Awaitable[Response]]]:
    """Return a function for each kind of write below `edge/FOLDER/`, after creating what it needs."""

    def s3(method: str, target: str, body: bytes = b"", **headers: str) -> Callable[[], Awaitable[Response]]:
        return partial(with_md5, site, method, target, body, **headers)

    start = f"/edge/{folder}"
    for key in ("kept", "deleted", "batch", "native"):
        await site.client.must(200, "PUT", f"{start}/{key}", b"x")
    version = (await site.client.must(200, "PUT", f"{start}/version", b"x")).headers[b"x-amz-version-id"].decode()
    begun = await site.client.must(200, "POST", f"{start}/parts?uploads")
    upload = f"{start}/parts?uploadId={re.findall('<UploadId>(.*)</UploadId>', begun.body.decode())[0]}"
    etag = (await site.client.must(200, "PUT", f"{upload}&partNumber=1", b"x")).headers[b"etag"].decode()
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    return {
        "put": s3("PUT", f"{start}/new", b"x"),
        "copy": s3("PUT", f"{start}/copy", x_amz_copy_source=f"{start}/kept"),
        "complete": s3("POST", upload, f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()),
        "delete": s3("DELETE", f"{start}/deleted"),
        "delete a version": s3("DELETE", f"{start}/version?versionId={version}"),
        "batch delete": s3(
            "POST", "/edge?delete", f"<Delete><Object><Key>{folder}/batch</Key></Object></Delete>".encode()
        ),
        "tag": s3("PUT", f"{start}/kept?tagging", TAGS),
        "untag": s3("DELETE", f"{start}/kept?tagging"),
        "acl": s3("PUT", f"{start}/kept?acl", x_amz_acl="bucket-owner-full-control"),
        "retention": s3("PUT", f"{start}/kept?retention", RETENTION),
        "legal hold": s3("PUT", f"{start}/kept?legal-hold", b"<LegalHold><Status>ON</Status></LegalHold>"),
        "native put": partial(site.client.ask, "PUT", f"edge/{folder}/blob", b"x"),
        "native delete": partial(site.client.ask, "DELETE", f"edge/{folder}/native"),
    }


@pytest.mark.deep
@pytest.mark.parametrize("scope", ["cluster", "bucket"])
def test_a_replaced_site_acknowledges_no_kind_of_write_in_any_mode(tmp_path: Path, scope: str) -> None:
    async def script(site: IncidentSite) -> list[tuple[str, str]]:
        await site.operator.reconfigure({"recovery": {"enabled": True, "lease_s": 1}})
        await site.client.must(200, "PUT", "/edge", x_amz_bucket_object_lock_enabled="true")
        if scope == "bucket":
            rules = [{"prefix": f"{mode}/", "mode": mode} for mode in MODES]
            await site.operator.attach("edge", f"s3://cloud/{KEY_PREFIX}", mode="write_back", rules=rules)
            await site.operator.await_transfer("edge")
        for name, write in (await prepared_writes(site, "write_back/before")).items():
            response = await write()
            expect(f"the success of `{name}`: {response.body!r}", is_success(response), True)
        writes = {(mode, name): write for mode in MODES for name, write in (await prepared_writes(site, mode)).items()}
        await asyncio.sleep(25)  # An idle site does not notice that it is replaced.
        expect("whether another site has taken over", bool(await recover(site, "successor", 0)), True)
        responses = await asyncio.gather(*(write() for write in writes.values()))
        responses += await asyncio.gather(*(write() for write in writes.values()))  # now it has noticed
        return [kind for kind, response in zip([*writes] * 2, responses, strict=True) if b"Fenced" not in response.body]

    rules = tuple(ModeRule(f"edge/{mode}/", mode) for mode in MODES)
    assert simulated(script, tmp_path, ONE, replace(WRITE_BACK, rules=rules) if scope == "cluster" else NO_ORIGIN) == []


@pytest.mark.deep
@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize(
    ("faults", "status"),
    [(RouteFaults(slow_s=4 * SILENT_AFTER_S), 409), (RouteFaults(throttle=1.0), 503), (RouteFaults(deny=1.0), 503)],
    ids=["slow", "throttling", "denying"],
)
def test_an_origin_that_answers_is_not_taken_for_unreachable(
    tmp_path: Path, faults: RouteFaults, status: int, restarts: bool
) -> None:
    async def script(site: IncidentSite) -> int:
        site.client.timeout_s = 120
        await claim_origin(site)
        await asyncio.sleep(25)
        expect("whether another site has taken over", bool(await recover(site, "successor", 0)), True)
        site.origin.route("n1").faults = faults
        if restarts:
            await site.operator.stop("n1")
            await site.operator.launch("n1")
        else:  # Another request opens the circuit of a slow origin.
            tier = site.deployment.inside("n1").server.tiering.resolver.tiers()[0]
            reading = asyncio.ensure_future(site.deployment.at("n1", tier.find("other")))
            reading.add_done_callback(asyncio.Task.exception)
            await asyncio.sleep(SILENT_AFTER_S + 1)
        return (await site.client.ask("PUT", "never-shipped", b"x")).status

    assert simulated(script, tmp_path, ONE, WRITE_BACK) == status


@pytest.mark.deep
@pytest.mark.parametrize("faults", [RouteFaults(outage="refuses"), RouteFaults(outage="silent")], ids=["reset", "hole"])
def test_only_the_first_write_of_an_outage_waits_and_none_is_admitted_after_it(
    tmp_path: Path, faults: RouteFaults
) -> None:
    async def script(site: IncidentSite) -> tuple[int, int]:
        await own_origin(site)
        await asyncio.sleep(10 * LEASE_S)
        site.origin.route("n1").faults = faults
        async with asyncio.timeout(SILENT_S):
            expect("the status of the first write", (await site.client.ask("PUT", "k", b"x")).status, 201)
        delayed = await delayed_writes(site, 20, 1)
        expect("whether another site has taken over", bool(await recover(site, "successor", 0)), True)
        site.origin.route("n1").faults = RouteFaults()
        await asyncio.sleep(LEASE_S)
        return delayed, (await site.client.ask("PUT", "k", b"x")).status

    assert simulated(script, tmp_path, ONE, WRITE_BACK) == (0, 409)


@pytest.mark.deep
def test_no_write_waits_for_the_fence_behind_a_saturated_uplink(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[int, bool]:
        await own_origin(site)
        site.origin.share(SharedLink(SLOW_LINK, SLOW_LINK))
        await site.put("large", size_bytes=40 * SLOW_LINK)
        return await delayed_writes(site, 30, 1), "large" in site.archived()

    assert simulated(script, tmp_path, ONE, WRITE_BACK) == (0, False)


def test_a_recovered_site_opens_only_when_the_longer_leases_of_the_old_site_have_ended(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.operator.reconfigure({"recovery": {"enabled": True, "lease_s": LEASE_S}})
        for bucket in ("home", "other"):
            await site.operator.attach(bucket, f"s3://cloud/{bucket}/", mode="write_through")
            await site.put(f"{bucket}/k", size_bytes=1)
        await site.deployment.lose_site()
        site.operator.configure({"recovery": {"enabled": True, "lease_s": 1}})
        await site.operator.recover_site("s3://cloud/home/")
        await site.deployment.at("n1", site.deployment.inside("n1").server.takeover.ended.wait())
        fences = [site.origin.objects()[f"{bucket}/{FENCE_KEY}"][1] for bucket in ("home", "other")]
        return [f"{each['state']} {each['owner']['epoch']}" for each in map(json.loads, fences)]

    assert simulated(script, tmp_path, ONE) == ["held 1", "held 1"]


@pytest.mark.deep
def test_a_replaced_site_lets_only_root_keys_read_until_its_origin_is_abandoned(tmp_path: Path) -> None:
    preset = RECOVERABLE.plus(recovery={"lease_s": 0.5})
    with moto_server.running() as moto, running(Nodes(tmp_path, 1, ("--workers", "1"), preset=preset)) as old:

        def statuses(*lines: str, by: str) -> list[int]:
            return [old.request(line, by=by).status for line in lines]

        bucket = attached(old, moto, "site/", mode="write_back")
        assert statuses("PUT /local", "PUT /local/k", "GET /local/k", by="alice") == [200] * 3
        site = msgspec.json.decode(bucket.origin.get(key := f"site/{FENCE_KEY}") or b"", type=FenceRecord).owner
        bucket.origin.put(key, msgspec.json.encode(FenceRecord(SiteIdentity("new", site.lineage, 1), "held", 1)))
        wait_until(lambda: old.request(f"PUT /{bucket.name}/k").status == 409)
        reads = "GET /local/k", "GET /local"
        changes = "PUT /local/k", "DELETE /local/k", "PUT /other", "GET /?Action=CreateUser&UserName=u"
        for is_restarted in (False, True):
            if is_restarted:
                moto.trouble = lambda _: "cut"
                old.restart("n1")
            assert statuses(*reads, *changes, by="alice") == [409] * 6
            assert statuses(*changes, "PUT /_admin/v1/buckets/local/quota", by="root") == [409] * 5
            assert statuses(*reads, "GET /_/api/v1/archive/index", "GET /_admin/v1/cluster", by="root") == [200] * 4
        moto.reset()
        assert old.request(f"DELETE /_admin/v1/buckets/{bucket.name}/origin?objects=abandon").status == 200
        wait_until(lambda: old.request("PUT /local/k", by="alice").status == 200)


@pytest.mark.deep
@pytest.mark.parametrize("workers", ["1", "2"])
def test_no_client_reads_on_an_expired_lease_while_the_origin_answers(tmp_path: Path, workers: str) -> None:
    preset = RECOVERABLE.plus(recovery={"lease_s": 0.5})
    with moto_server.running() as moto, running(Nodes(tmp_path, 1, ("--workers", workers), preset=preset)) as old:
        bucket = attached(old, moto, "site/", mode="write_back")
        assert [old.request(line, by="alice").status for line in ("PUT /local", "PUT /local/k")] == [200] * 2
        wait_until(lambda: old.amberio("cluster", "checkpoint").code == 0)
        moto.trouble = lambda _: "deny"
        wait_until(lambda: old.request(f"PUT /{bucket.name}/k", by="root").status == 503)
        assert old.request("GET /local/k", by="alice").status == 200, "an expired key must not stop reads"
        moto.reset()
        wait_until(lambda: old.request(f"PUT /{bucket.name}/k", by="root").status == 200)
        site = msgspec.json.decode(bucket.origin.get(key := f"site/{FENCE_KEY}") or b"", type=FenceRecord).owner
        bucket.origin.put(key, msgspec.json.encode(FenceRecord(SiteIdentity("new", site.lineage, 1), "held", 1)))
        time.sleep(2)  # A recovery waits for at least one and a half leases.
        assert old.request("GET /local/k", by="alice").status == 409


@pytest.mark.deep
@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize("scope", ["cluster", "bucket"])
def test_a_site_notices_its_successor_before_its_first_request(tmp_path: Path, scope: str, restarts: bool) -> None:
    async def script(site: IncidentSite) -> int:
        await own_origin(site) if scope == "cluster" else await attach_origin(site)
        await asyncio.sleep(10 * LEASE_S)
        expect("whether another site has taken over", bool(await recover(site, "successor", 0)), True)
        if restarts:
            await site.operator.stop("n1")
            await site.operator.launch("n1")
        return (await site.client.ask("PUT", "/other")).status

    assert simulated(script, tmp_path, ONE, WRITE_BACK if scope == "cluster" else NO_ORIGIN) == 409


@pytest.mark.deep
def test_a_replaced_site_shows_its_volumes_only_to_administrators(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await own_origin(site)
        volumes = site.deployment.inside("n1").server.component(RunningVolumes).service
        gateway = volumes.gateway

        async def served() -> list[str]:
            await volumes.operations.create("v", VOLUME_BYTES, LAYOUT)
            async with (
                gateway.open(await gateway.find("v", "chap:host")) as of_host,
                gateway.open(await gateway.find("v@live", None)) as of_admin,
            ):
                await of_host.write(0, b"x" * BLOCK, is_durable=True)
                await asyncio.sleep(10 * LEASE_S)
                expect("whether another site has taken over", bool(await recover(site, "successor", 0)), True)
                requests: dict[str, Callable[[], Awaitable[object]]] = {
                    "read": partial(of_host.read, 0, BLOCK),
                    "write": partial(of_host.write, 0, bytes(BLOCK)),
                    "open": partial(gateway.find, "v", "chap:host"),
                    "list": partial(gateway.visible, "chap:host"),
                    "export": partial(of_admin.read, 0, BLOCK),
                }
                names = []
                for name, request in requests.items():
                    with suppress(Fenced):
                        await request()
                        names.append(name)
                return names

        return await site.deployment.at("n1", served())

    assert simulated(script, tmp_path, ONE, WRITE_BACK) == ["export"]


@pytest.mark.deep
@pytest.mark.parametrize(
    "faults",
    [RouteFaults(outage="refuses"), RouteFaults(outage="silent"), RouteFaults(throttle=1.0), RouteFaults(slow_s=20)],
    ids=["reset", "hole", "throttling", "slow"],
)
@pytest.mark.parametrize(
    ("pause_s", "wait_s_max"), [(0.5, 0.1), (3 * LEASE_S, SILENT_AFTER_S + 0.1)], ids=["busy", "idle"]
)
def test_reads_go_on_while_the_origin_fails(
    tmp_path: Path, faults: RouteFaults, pause_s: float, wait_s_max: float
) -> None:
    async def script(site: IncidentSite) -> float:
        await own_origin(site)
        clock, waits_s = asyncio.get_running_loop().time, []
        await site.client.must(200, "GET", "first")
        site.origin.route("n1").faults = faults
        for _ in range(int(12 * LEASE_S / pause_s)):
            await asyncio.sleep(pause_s)
            began_s = clock()
            await site.client.must(200, "GET", "first")
            waits_s.append(clock() - began_s)
        return max(waits_s)

    assert simulated(script, tmp_path, ONE, WRITE_BACK) < wait_s_max


def test_no_probe_of_an_idle_node_waits_for_a_silent_origin(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await own_origin(site)
        clock, delayed = asyncio.get_running_loop().time, []
        site.origin.route("n1").faults = RouteFaults(outage="silent")
        for path in ("/_health", "/_ready", "/_/api/v1/healthz"):
            await asyncio.sleep(2 * LEASE_S)
            began_s = clock()
            await site.client.must(200, "GET", path)
            delayed += [path] if clock() - began_s > 0.1 else []
        return delayed

    assert simulated(script, tmp_path, ONE, WRITE_BACK) == []


async def attach_origin(site: IncidentSite) -> None:
    await site.operator.reconfigure({"recovery": {"enabled": True, "lease_s": LEASE_S}})
    await site.operator.attach("edge", f"s3://cloud/{KEY_PREFIX}", mode="write_back")


async def delayed_writes(site: IncidentSite, count: int, pause_s: float) -> int:
    """Send small writes, which must succeed, and return how many of them have taken longer than a local write may."""
    clock, delayed = asyncio.get_running_loop().time, 0
    for _ in range(count):
        await asyncio.sleep(pause_s)
        began_s = clock()
        expect("the status of a write", (await site.client.ask("PUT", "k", site.rng.randbytes(8))).status, 201)
        delayed += clock() - began_s > 0.1
    return delayed
