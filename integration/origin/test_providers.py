"""A simulated node works in every mode with the profile of each provider, and takes no proxy's page for an answer."""

import asyncio
import base64
import gzip
import zlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from impl.origin.remote.client.transport import HttpRequest
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.origin.providers import PROFILES, REQUIRED_CONDITIONS, RESTORE_S, ProviderStore, Rule
from tracegen.amberio.cluster.origin.s3 import BUCKET, location
from tracegen.amberio.cluster.scripting import texts, xml
from tracegen.amberio.cluster.sim.transport import respond
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.backends.origin_flaws import StoreRequest
from tracegen.core.cluster import ExistingObject, Response

PREFIX = f"{KEY_PREFIX}photos/"
MIB = 1024 * 1024
COMPRESSED = gzip.compress(b"a line of a log\n" * 500)
RESTORE = xml(RestoreRequest=xml(Days=1)).encode()
WITH_KEY = {"x-amz-server-side-encryption": "AES256"}
UNSAFE = ("minio", "aws_before_september_2025")
"""The profiles that do not check all conditions of shipments."""


@dataclass
class Photos:
    """The bucket `photos` of a simulated node, and the store behind it."""

    site: IncidentSite
    store: ProviderStore
    requests: list[str]
    """The URLs of the requests to the store."""

    async def must(self, status: int, method: str, key: str, body: bytes = b"", **headers: str) -> Response:
        return await self.site.client.must(status, method, f"/photos/{key}", body, **headers)

    async def at_origin(self) -> dict[str, bytes]:
        await asyncio.sleep(30)
        return {key.removeprefix("photos/"): body for key, (_, body) in self.site.archived().items()}

    def count_at_origin(self, part_of_key: str) -> int:
        return sum(part_of_key in key for key in self.site.origin.fake_bucket.objects)

    def archive(self, bytes_min: int) -> None:
        """Archive all objects of at least this size, as a lifecycle rule of the origin does."""
        held = self.site.origin.objects().items()
        self.store.archived |= {f"/{BUCKET}/{quote(key)}" for key, (_, body) in held if len(body) >= bytes_min}

    async def archive_state(self, key: str) -> tuple[bytes | None, bytes | None]:
        headers = (await self.must(200, "HEAD", key)).headers
        return headers.get(b"x-amz-storage-class"), headers.get(b"x-amz-restore")

    async def lose_and_recover_site(self) -> None:
        site, place = self.site, location(PREFIX)
        await site.operator.call("admin:SaveCheckpoint")
        await site.deployment.lose_site()
        site.operator.configure({"site": {"endpoint": place["endpoint_url"]}})
        await site.operator.recover_site(place["url"])
        await site.operator.await_health("n1")

    async def enable_versioning(self) -> None:
        document = xml(VersioningConfiguration=xml(Status="Enabled")).encode()
        await self.site.client.must(200, "PUT", "/photos?versioning", document)

    async def evict(self, key: str) -> None:
        await self.site.operator.call("admin:EvictCache", bucket="photos", prefix=key)


def play(
    home: Path,
    profile: Sequence[Rule],
    script: Callable[[Photos], Awaitable[None]],
    lifetime_s: int = 900,
    **settings: Any,
) -> None:
    async def attach_and_play(site: IncidentSite) -> None:
        def execute(request: StoreRequest) -> Response:
            sent = HttpRequest(request.method, request.target, request.headers, b"")
            return respond(site.origin.fake_bucket, sent, request.body)

        async def serve(request: HttpRequest, body: bytes) -> Response:
            requests.append(request.url)
            return store.respond(StoreRequest(request.method, request.url, request.headers, body))

        requests: list[str] = []
        store = ProviderStore(profile, execute, asyncio.get_running_loop().time)
        site.cluster.transports["n1"].serve = serve
        site.origin.hold([ExistingObject(PREFIX + "log", COMPRESSED, "text/plain", {"content-encoding": "gzip"})])
        await site.operator.reconfigure({"recovery": {"enabled": True}})  # This adds the fence and the checkpoint.
        await site.operator.attach("photos", **location(PREFIX), **settings)
        await site.operator.await_transfer("photos")
        await script(Photos(site, store, requests))

    simulated(
        attach_and_play, home, ONE, OriginShape("s3", "write_through", scope="bucket", request_lifetime_s=lifetime_s)
    )


def crc32(body: bytes) -> dict[str, str]:
    return {"x-amz-checksum-crc32": base64.b64encode(zlib.crc32(body).to_bytes(4)).decode()}


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_back", "write_through"])
@pytest.mark.parametrize("provider", PROFILES)
def test_objects_are_written_replaced_read_listed_and_deleted(provider: str, mode: str, tmp_path: Path) -> None:
    metadata = {f"x-amz-meta-field{number:02}": "v" * 50 for number in range(28)}
    parts = (b"1" * 5 * MIB, b"2" * 4 * MIB)
    # Where a store refuses a client's checksum, a shared bucket must relay that refusal.
    checksum = {} if provider in ("b2", "s3proxy") else crc32(b"old")

    async def script(photos: Photos) -> None:
        await photos.must(200, "PUT", "a", b"old", **checksum)
        await photos.must(200, "PUT", "gone", b"x")
        await photos.must(200, "PUT", "labelled", b"x", **metadata)
        assert await photos.at_origin() == {"a": b"old", "gone": b"x", "labelled": b"x", "log": COMPRESSED}

        etag = (await photos.must(200, "HEAD", "a")).headers[b"etag"].decode()
        await photos.must(412, "PUT", "a", b"wrong", **{"if-match": '"0123456789abcdef0123456789abcdef"'})
        await photos.must(200, "PUT", "a", b"new", **{"if-match": etag})
        await photos.must(204, "DELETE", "gone")
        (upload,) = texts(await photos.must(200, "POST", "big?uploads"), "UploadId")
        listed = ""
        for number, part in enumerate(parts, 1):
            sent = await photos.must(200, "PUT", f"big?partNumber={number}&uploadId={upload}", part)
            listed += xml(Part=xml(PartNumber=number, ETag=sent.headers[b"etag"].decode()))
        await photos.must(200, "POST", f"big?uploadId={upload}", xml(CompleteMultipartUpload=listed).encode())
        expected = {"a": b"new", "big": b"".join(parts), "labelled": b"x", "log": COMPRESSED}
        assert await photos.at_origin() == expected
        assert photos.site.origin.uploads == 0

        if mode != "shared":
            await photos.evict("big")
        await asyncio.sleep(61)  # Cached entries expire.
        for key, body in expected.items():
            assert (await photos.must(200, "GET", key)).body == body
        assert (await photos.must(206, "GET", "log", range="bytes=1-4")).body == COMPRESSED[1:5]
        assert metadata.keys() <= {name.decode() for name in (await photos.must(200, "HEAD", "labelled")).headers}
        await photos.must(404, "GET", "gone")
        assert texts(await photos.site.client.must(200, "GET", "/photos?list-type=2"), "Key") == sorted(expected)

    unsafe = {"accepts_ignored_conditions": True} if provider in UNSAFE and mode != "shared" else {}
    play(tmp_path, PROFILES[provider], script, mode=mode, **unsafe)


@pytest.mark.parametrize("kind", ["own", "foreign", "transitioned", "recovered", "current_version", "older_version"])
def test_an_object_that_the_origin_has_archived_is_restored_through_the_cluster(kind: str, tmp_path: Path) -> None:
    body = b"x" * 200_000

    async def script(photos: Photos) -> None:
        target = "old?"
        if kind.endswith("version"):
            await photos.enable_versioning()
        if kind == "foreign":
            photos.site.origin.hold([ExistingObject(PREFIX + "old", body, "text/plain", {})])
        else:
            written = await photos.must(200, "PUT", "old", body, **(WITH_KEY if kind == "recovered" else {}))
        if kind == "transitioned":
            transition = xml(Transition=xml(Date="2020-01-01T00:00:00Z", StorageClass="STANDARD_IA"))
            rules = xml(LifecycleConfiguration=xml(Rule=xml(Filter=xml(Prefix="old"), Status="Enabled") + transition))
            await photos.site.client.must(200, "PUT", "/photos?lifecycle", rules.encode())
            await photos.site.operator.reconfigure({"s3": {"rules": {"lifecycle_every_s": 30}}})
            await asyncio.sleep(60)
            assert await photos.archive_state(target) == (b"STANDARD_IA", None)
        if kind == "older_version":
            target += f"versionId={written.headers[b'x-amz-version-id'].decode()}"
            await photos.must(200, "PUT", "old", b"newer")
        for _ in range(2):  # The body is evicted once its shipment is final, and the register some time later.
            await asyncio.sleep(200)
            await photos.evict("old")
        photos.archive(len(body))
        if kind == "recovered":
            await photos.lose_and_recover_site()

        assert texts(await photos.must(403, "GET", target), "Code") == ["InvalidObjectState"]
        if kind == "recovered":  # The metadata of an encrypted object is at the end of its body.
            await photos.must(403, "HEAD", target)
        else:
            assert await photos.archive_state(target) == (b"GLACIER", None)
        assert texts(await photos.site.client.must(200, "GET", "/photos?list-type=2"), "Key") == ["log", "old"]
        await photos.must(202, "POST", f"{target}&restore", RESTORE)
        again = await photos.must(409, "POST", f"{target}&restore", RESTORE)
        assert texts(again, "Code") == ["RestoreAlreadyInProgress"]
        if kind != "recovered":
            assert await photos.archive_state(target) == (b"GLACIER", b'ongoing-request="true"')
        await asyncio.sleep(RESTORE_S)
        assert await photos.archive_state(target) == (b"GLACIER", b'ongoing-request="false"')
        # The cluster's own restore of a transitioned object has been impossible until now.
        await photos.must(202 if kind == "transitioned" else 200, "POST", f"{target}&restore", RESTORE)
        assert (await photos.must(200, "GET", target)).body == body

    play(tmp_path, PROFILES["aws"], script, lifetime_s=60, mode="write_through")


def test_only_the_head_of_an_archived_object_asks_the_origin(tmp_path: Path) -> None:
    async def script(photos: Photos) -> None:
        photos.site.origin.hold([ExistingObject(PREFIX + "cold", b"x" * 200_000, "text/plain", {})])
        photos.archive(200_000)
        await photos.must(200, "PUT", "own", b"x" * 100_000)
        await asyncio.sleep(200)
        await photos.evict("own")
        assert texts(await photos.must(403, "POST", "own?restore", RESTORE), "Code") == ["InvalidObjectState"]
        for key, expected in (("log", 0), ("own", 0), ("cold", 1)):
            await photos.must(200, "HEAD", key)
            photos.requests.clear()
            await photos.must(200, "HEAD", key)
            assert sum(url.endswith(key) for url in photos.requests) == expected
        assert not photos.store.restored_s

    play(tmp_path, PROFILES["aws"], script, lifetime_s=60, mode="write_through")


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["write_back", "write_through"])
def test_versions_are_shipped_and_deleted_where_a_policy_requires_conditions(mode: str, tmp_path: Path) -> None:
    bodies = (b"1" * 200_000, b"2" * 9 * MIB, b"3")

    async def script(photos: Photos) -> None:
        await photos.enable_versioning()
        ids = [(await photos.must(200, "PUT", "a", body)).headers[b"x-amz-version-id"].decode() for body in bodies]
        assert (await photos.at_origin())["a"] == b"3" and photos.count_at_origin("/bodies/") == 2
        for version in ids:
            await photos.must(204, "DELETE", f"a?versionId={version}")
        await asyncio.sleep(300)  # The deletions become final.
        assert "a" not in await photos.at_origin() and photos.count_at_origin("/bodies/") == 0

    play(tmp_path, [REQUIRED_CONDITIONS], script, lifetime_s=60, mode=mode)


@pytest.mark.deep
@pytest.mark.parametrize("profile", [PROFILES["ceph"], [REQUIRED_CONDITIONS]], ids=["bare_etags", "required"])
def test_a_site_is_recovered_from_a_store_with_demands_on_conditions(profile: Sequence[Rule], tmp_path: Path) -> None:
    async def script(photos: Photos) -> None:
        await photos.must(200, "PUT", "a", b"old")
        await photos.lose_and_recover_site()
        assert (await photos.must(200, "GET", "a")).body == b"old"
        await photos.must(200, "PUT", "a", b"new")
        assert (await photos.at_origin())["a"] == b"new"

    play(tmp_path, profile, script, mode="write_through")


@pytest.mark.deep
@pytest.mark.parametrize("status", [301, 307, 403, 404, 407])
def test_stale_objects_are_served_while_a_proxy_responds_in_place_of_the_origin(status: int, tmp_path: Path) -> None:
    async def page(request: HttpRequest, body: bytes) -> Response:
        return Response(status, {b"content-type": b"text/html"}, b"<html><h1>Blocked</h1></html>")

    async def script(photos: Photos) -> None:
        await photos.must(200, "GET", "log")
        photos.site.cluster.transports["n1"].serve = page
        for method in ("HEAD", "GET"):
            await asyncio.sleep(61)
            await photos.must(200, method, "log")
            await photos.must(503, method, "unknown")

    play(tmp_path, (), script, serves_stale=True)
