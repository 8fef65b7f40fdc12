"""Replication between two node doubles: across restores, and with names that could leave the destination."""

import asyncio
import json
import random
import re
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from functools import partial
from unittest.mock import Mock, patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.api.s3.api import OTHERS
from impl.api.s3.remote import S3Remote
from impl.api.s3.tests.rig import BUCKET, S3Rig
from impl.api.s3.wire import xml
from impl.api.s3.wire.requests import CompleteMultipartUpload, CompletePart
from impl.base.errors import TargetUnavailable
from impl.config.apis import RuleSettings, TargetSettings
from impl.origin.definition.origin import Location, Origin
from impl.origin.exclusive.tier import OriginTier
from impl.services.buckets.service import write_bucket
from impl.services.jobs.delivery import Body, Reply, message
from impl.services.jobs.dispatcher import Dispatcher
from impl.services.jobs.replicator import UPLOADS_MAX
from impl.services.rules.replication import ORIGINAL_HEADER, STAMP_HEADER

PATH = f"{BUCKET[1:]}/k"
VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
RULE = """<ReplicationConfiguration><Role>arn:aws:iam:::role/far</Role><Rule><Status>Enabled</Status><Prefix/>
<Destination><Bucket>arn:aws:s3:::{}</Bucket></Destination></Rule></ReplicationConfiguration>"""
TAGS = "<Tagging><TagSet><Tag><Key>n</Key><Value>{}</Value></Tag></TagSet></Tagging>"


class Sites:
    """A source cluster (`near`), a destination (`far`), and a delivery client that records changes in `sent`."""

    def __init__(self, *, allow_unordered: bool = False) -> None:
        target = TargetSettings("far", "s3", ("*",), allow_unordered=allow_unordered)
        self.near, self.far = S3Rig(rules=RuleSettings(targets=(target,))), S3Rig()
        self.is_amberio = True
        self.sent: list[tuple[str, str, str, bytes, Mapping[str, str]]] = []
        self.loses_reply = False

    async def open(self, destination: str = BUCKET[1:]) -> str | None:
        for site in (self.near, self.far):
            await site.request("PUT", BUCKET)
            await site.request("PUT", BUCKET, "versioning", VERSIONED)
        return (await self.near.request("PUT", BUCKET, "replication", RULE.format(destination).encode())).error

    async def deliver(self, path: str = PATH) -> None:
        dispatcher = Dispatcher(self.near.services.buckets, self, partial(S3Remote, self))
        try:
            await dispatcher._empty(path, "far")
        except TargetUnavailable:
            await dispatcher._empty(path, "far")

    async def status(self, path: str = PATH) -> str:
        return (await self.near.request("HEAD", f"/{path}")).headers["x-amz-replication-status"]

    async def notify(self, target: TargetSettings, message: bytes) -> None:
        raise NotImplementedError

    async def request(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        path, _, query = url.partition("?")
        if not self.is_amberio:
            headers = {name: value for name, value in headers.items() if not name.startswith("x-amberio-")}
        request = method, path, query, b"".join([bytes(piece) async for piece in body.pieces()]), headers
        self.sent += [request] * ("uploadId=0&" not in query)
        reply = await self.far.request(*request)
        if self.loses_reply and reply.status < 300:
            self.loses_reply = False
            raise TargetUnavailable()
        return Reply(reply.status, reply.headers, reply.body)


async def listed(site: S3Rig, query: str = "") -> list[tuple[str, str]]:
    """Return the id and the modification time of each version and delete marker, newest first."""
    page = (await site.request("GET", BUCKET, f"versions{query}")).body.decode()
    return re.findall("<VersionId>(.*?)<.*?<LastModified>(.*?)<", page)


@given(st.lists(st.sampled_from(["PUT", "DELETE", "own", "restore"]), min_size=1, max_size=10), st.randoms())
@example(["own", "PUT", "PUT", "DELETE", "restore", "PUT", "own"], random.Random(1))
def test_version_ids_of_replicas_and_of_local_writes_never_collide(steps: list[str], rng: random.Random) -> None:
    """Version numbers repeat, because the destination writes the same key and the source is restored."""

    async def check() -> None:
        await (sites := Sites()).open()
        near, far, backup = sites.near, sites.far, dict(sites.near.node.heads)
        expected: list[tuple[str, str]] = []
        for step in steps:
            near.node.now_ms += 1000
            far.node.now_ms += 5000
            if step == "restore":
                near.node.heads = dict(backup)
                continue
            site = far if step == "own" else near
            made = await site.request(step.replace("own", "PUT"), f"/{PATH}")
            expected.insert(0, (await listed(site))[0])
            assert made.headers["x-amz-version-id"] == expected[0][0]
            await sites.deliver()
        for at, (version_id, _) in enumerate(expected):
            assert await listed(far, f"&key-marker=k&version-id-marker={version_id}") == expected[at + 1 :]
        for number in set(map(str, range(1, 11))).difference(dict(expected)):
            assert (await far.request("GET", f"/{PATH}", f"versionId={number}")).error == "NoSuchVersion"
            await far.request("DELETE", f"/{PATH}", f"versionId={number}")
        while expected:
            assert await listed(far) == expected
            version_id, _ = expected.pop(rng.randrange(len(expected)))
            for method in ("HEAD", "DELETE", "DELETE"):
                reply = await far.request(method, f"/{PATH}", f"versionId={version_id}")
                assert reply.headers["x-amz-version-id"] == version_id
        assert await listed(far) == []

    asyncio.run(check())


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
@pytest.mark.parametrize(
    "original", ["{taken} 1", "null 1", "1 1", "7 1", "0{taken} 1", "7.a 1", "", f"7.{0:016} {10**15}"]
)
def test_a_replica_cannot_have_the_id_of_another_version_or_a_malformed_one(method: str, original: str) -> None:
    async def check() -> None:
        await (sites := Sites()).open()
        taken = (await sites.near.request("PUT", f"/{PATH}")).headers["x-amz-version-id"]
        await sites.near.request("PUT", f"/{PATH}")
        await sites.deliver()
        headers = {STAMP_HEADER: "another/bucket:9:a", ORIGINAL_HEADER: original.format(taken=taken)}
        for site in (sites.near, sites.far):
            assert (await site.request(method, f"/{PATH}", headers=headers)).error == "InvalidArgument"
            assert len(await listed(site)) == 2

    asyncio.run(check())


def test_the_replica_of_a_version_without_a_global_id_gets_an_id_of_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """Release 0.1 stored such versions."""
    monkeypatch.setattr("impl.services.objects.writers.new_global_id", lambda *_: "")

    async def check() -> None:
        await (sites := Sites()).open()
        await sites.far.request("PUT", f"/{PATH}")
        await sites.near.request("PUT", f"/{PATH}")
        await sites.near.request("PUT", f"/{PATH}", "tagging", TAGS.format(1).encode())
        await sites.deliver()
        assert (await sites.far.request("GET", f"/{PATH}", "tagging&versionId=2")).text("Value") == "1"

    asyncio.run(check())


@given(st.lists(st.tuples(st.sampled_from(["put", "delete", "restore"]), st.booleans()), max_size=8))
@example([("put", False), ("put", True), ("restore", False), ("put", True), ("delete", True)])
def test_each_version_arrives_once_and_in_order_though_generations_repeat(steps: list[tuple[str, bool]]) -> None:
    async def check() -> None:
        await (sites := Sites()).open()
        near, backup, sizes, sequencers = sites.near, dict(sites.near.node.heads), [], []
        for number, (step, sites.loses_reply) in enumerate(steps, 1):
            near.node.now_ms += 1
            if step == "restore":
                near.node.heads, sites.sent = dict(backup), []
                continue
            sizes.append(number if step == "put" else 0)
            await near.request(step.upper(), f"/{PATH}", body=bytes(sizes[-1]))
            (entry,) = await near.services.buckets.writers.outboxes.update(PATH)
            event = json.loads(message(PATH, entry, entry.deliveries[0], ""))["Records"][0]
            sequencers.append(event["s3"]["object"]["sequencer"])
            if step == "put":
                await near.request("PUT", f"/{PATH}", "tagging", TAGS.format(number).encode())
            await sites.deliver()
            for late in sites.sent:
                await sites.far.request(*late)
            assert [version.size_bytes for version in sites.far.node.heads[PATH].versions] == sizes
            assert step == "delete" or await sites.status() == "COMPLETED"
        assert sequencers == sorted(set(sequencers))

    asyncio.run(check())


def test_a_replica_ends_the_uploads_of_its_earlier_attempts_and_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    async def check() -> None:
        await (sites := Sites()).open()
        await sites.far.request("POST", f"/{PATH}", "uploads")
        before = await sites.far.request("GET", BUCKET, "uploads")
        await sites.near.request("PUT", f"/{PATH}", body=b"12")
        sites.loses_reply = True
        await sites.deliver()
        await sites.far.request(*sites.sent[0])  # a late copy of CreateMultipartUpload
        after = await sites.far.request("GET", BUCKET, "uploads")
        assert (after.body, await sites.status()) == (before.body, "COMPLETED")

    monkeypatch.setattr("impl.api.s3.remote.PUT_BYTES_MAX", 1)
    asyncio.run(check())


class InterruptedSites(Sites):
    """Two sites whose link fails after each CreateMultipartUpload, until `is_repaired` is set.

    The target does not get Amberio's own headers, so it behaves like any other S3 store. It answers each
    AbortMultipartUpload with `abort_status`, unless that is 0.
    """

    is_repaired = False
    abort_status = 0

    def __init__(self) -> None:
        super().__init__(allow_unordered=True)
        self.is_amberio = False

    async def interrupt(self) -> None:
        """Write an object in parts, and let two attempts to replicate it fail."""
        await self.open()
        begun = await self.near.request("POST", f"/{PATH}", "uploads")
        upload = f"uploadId={begun.text('UploadId')}"
        etag = (await self.near.request("PUT", f"/{PATH}", f"{upload}&partNumber=1", b"x")).headers["etag"]
        document = xml.write(CompleteMultipartUpload((CompletePart(1, etag),)))
        self.version = (await self.near.request("POST", f"/{PATH}", upload, document)).headers["x-amz-version-id"]
        with pytest.raises(TargetUnavailable):
            await self.deliver()

    async def uploads(self) -> int:
        return (await self.far.request("GET", BUCKET, "uploads")).body.count(b"<Upload>")

    async def request(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        if method == "DELETE" and self.abort_status:
            return Reply(self.abort_status, {}, b"")
        if not (self.is_repaired or url.endswith("?uploads=")):
            raise TargetUnavailable()
        return await super().request(target, method, url, headers, body)


@pytest.mark.parametrize("deleted", ["nothing", "version", "rule"])
def test_replication_aborts_its_interrupted_uploads_and_no_others_once_its_target_is_back(deleted: str) -> None:
    async def check() -> None:
        await (sites := InterruptedSites()).interrupt()
        foreign = await sites.far.request("POST", f"/{PATH}", "uploads")
        assert await sites.uploads() == 3
        if deleted == "version":
            await sites.near.request("DELETE", f"/{PATH}", f"versionId={sites.version}")
        elif deleted == "rule":
            await sites.near.request("DELETE", BUCKET, "replication")
        sites.is_repaired = True
        await sites.deliver()
        assert deleted != "nothing" or await sites.status() == "COMPLETED"
        assert await sites.uploads() == 1
        assert (await sites.far.request("GET", BUCKET, "uploads")).text("UploadId") == foreign.text("UploadId")

    asyncio.run(check())


@pytest.mark.parametrize(("status", "left"), [(503, 0), (403, 2)])
def test_an_abort_is_repeated_if_the_target_is_busy_but_not_if_it_is_denied(status: int, left: int) -> None:
    async def check() -> None:
        await (sites := InterruptedSites()).interrupt()
        sites.is_repaired, sites.abort_status = True, status
        with suppress(TargetUnavailable):
            await sites.deliver()
        assert await sites.status() == "COMPLETED"
        sites.abort_status = 0
        await sites.deliver()
        assert await sites.uploads() == left

    asyncio.run(check())


def test_an_outbox_records_only_a_few_uploads_of_a_delivery() -> None:
    async def check() -> None:
        await (sites := InterruptedSites()).interrupt()
        sites.abort_status = 403
        for _ in range(UPLOADS_MAX):
            with pytest.raises(TargetUnavailable):
                await sites.deliver()
        (entry,) = await sites.near.services.buckets.writers.outboxes.update(PATH)
        assert len(entry.uploads) == UPLOADS_MAX

    asyncio.run(check())


def test_a_restored_destination_does_not_amend_another_version_with_the_same_id() -> None:
    async def check() -> None:
        await (sites := Sites()).open()
        await sites.near.request("PUT", f"/{PATH}")
        await sites.deliver()
        del sites.far.node.heads[PATH]
        await sites.far.request("PUT", f"/{PATH}", body=b"another")
        await sites.near.request("PUT", f"/{PATH}", "tagging", TAGS.format(1).encode())
        await sites.deliver()
        assert (sites.far.node.heads[PATH].generation, await sites.status()) == (1, "FAILED")

    asyncio.run(check())


def test_the_outbox_of_a_former_owner_is_not_delivered_by_the_rules_of_the_next() -> None:
    async def check() -> None:
        await (sites := Sites()).open()
        await sites.near.request("PUT", f"/{PATH}")
        old = await sites.near.services.buckets.require(BUCKET[1:])
        await write_bucket(sites.near.node, replace(old, owner="next", creation_id="2"), "2")
        await sites.deliver()
        assert sites.sent == []

    asyncio.run(check())


@pytest.mark.parametrize("name", [start.split("/")[1] for start in OTHERS])
def test_no_other_api_can_be_a_destination(name: str) -> None:
    assert asyncio.run(Sites().open(name)) == "InvalidBucketName"


@pytest.mark.parametrize("key", ["../x", "a/../../iceberg/v1/x", "a//../../x", "..\\x", "a/..", ".", "/"])
def test_no_request_is_signed_for_a_key_that_could_leave_its_bucket(key: str) -> None:
    async def check() -> None:
        await (sites := Sites()).open()
        await sites.near.request("PUT", f"/{path}")
        await sites.deliver(path)
        assert (sites.sent, await sites.status(path)) == ([], "FAILED")

    path = f"{BUCKET[1:]}/{key}"
    asyncio.run(check())
    assert OriginTier(Origin("o", Location("b")), "", Mock(), Mock(), Mock()).can_hold(path) == ("." not in key)


@pytest.mark.parametrize("allow_unordered", [False, True])
def test_a_store_that_ignores_the_order_of_changes_gets_none_without_consent(allow_unordered: bool) -> None:
    async def check() -> None:
        await (sites := Sites(allow_unordered=allow_unordered)).open()
        sites.is_amberio = False
        await sites.near.request("PUT", f"/{PATH}")
        with nullcontext() if allow_unordered else pytest.raises(TargetUnavailable, match="allow_unordered: true"):
            await sites.deliver()
        expected = ("COMPLETED", 1) if allow_unordered else ("PENDING", 0)
        assert (await sites.status(), len(await listed(sites.far))) == expected

    asyncio.run(check())


def test_a_change_of_a_version_without_a_replica_fails_without_waiting_for_the_target() -> None:
    async def check() -> None:
        await (sites := Sites()).open()
        await sites.near.request("PUT", f"/{PATH}")
        await sites.near.request("DELETE", BUCKET, "replication")
        await sites.deliver()
        await sites.open()
        await sites.near.request("PUT", f"/{PATH}", "tagging", TAGS.format(1).encode())
        with patch.object(sites, "request", side_effect=TargetUnavailable()) as request:
            await sites.deliver()
        assert (await sites.status(), request.call_count) == ("FAILED", 0)

    asyncio.run(check())
