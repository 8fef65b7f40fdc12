"""However an upload ends, none of its parts stay referenced; otherwise they would never be deleted from the disks."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

import pytest

from impl.api.s3.tests.rig import BUCKET, S3Rig, run
from impl.api.tests.double import NodeDouble
from impl.base.model import SYSTEM_START, UPLOADS_START, Stored
from impl.config.limits import AdvancedSettings
from impl.node.interface import Listing, Written
from impl.tests.waiting import until

KEY = f"{BUCKET}/k"


class Mortal(NodeDouble):
    """A node double that simulates a crash: after `changes_left` more deletes, every delete hangs."""

    changes_left: int | None = None

    async def delete(self, path: str, **named: object) -> Written:
        if self.changes_left is not None:
            self.changes_left -= 1
            if self.changes_left < 0:
                await asyncio.get_running_loop().create_future()
        return await super().delete(path, **named)  # type: ignore[arg-type]


class Slow(NodeDouble):
    """A node double that runs `meanwhile` once, while the next body is being stored."""

    meanwhile: Callable[[], Awaitable[object]] | None = None

    async def store(self, *given: object, **named: object) -> Stored:
        stored: Stored = await super().store(*given, **named)  # type: ignore[arg-type]
        if self.meanwhile is not None:
            meanwhile, self.meanwhile = self.meanwhile, None
            await meanwhile()
        return stored


class Listed(NodeDouble):
    """A node double that awaits `before(prefix, after)` before it lists each page."""

    before: Callable[[str, str | None], Awaitable[None]] | None = None

    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing:
        if self.before is not None:
            await self.before(prefix, after)
        return await super().list(prefix, limit, after, include_deleted, with_older)


def left(rig: S3Rig) -> list[str]:
    """Return the paths of the upload and part registers that still exist."""
    starts = (f"{SYSTEM_START}u/", f"{SYSTEM_START}p/")
    return [path for path, head in rig.node.heads.items() if path.startswith(starts) and not head.deleted]


async def begin(rig: S3Rig) -> str:
    return f"uploadId={(await rig.request('POST', KEY, 'uploads')).text('UploadId')}"


@pytest.mark.parametrize("end", ["abort", "complete", "delete the bucket"])
def test_a_part_whose_upload_ended_while_it_arrived_is_refused_and_forgotten(end: str) -> None:
    node = Slow()

    async def steps(rig: S3Rig) -> None:
        query = await begin(rig)
        etag = (await rig.request("PUT", KEY, f"partNumber=1&{query}", b"x")).headers["etag"]

        async def meanwhile() -> None:
            if end == "complete":
                part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
                document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
                assert (await rig.request("POST", KEY, query, document)).status == 200
            else:
                path, parameters = (KEY, query) if end == "abort" else (BUCKET, "")
                assert (await rig.request("DELETE", path, parameters)).status == 204

        node.meanwhile = meanwhile
        late = await rig.request("PUT", KEY, f"partNumber=2&{query}", b"late")
        assert (late.status, late.error) == (404, "NoSuchUpload")
        assert left(rig) == []

    run(steps, node)


def test_a_buckets_uploads_and_their_parts_go_with_it() -> None:
    async def steps(rig: S3Rig) -> None:
        for number in (1, 2):
            assert (await rig.request("PUT", KEY, f"partNumber={number}&{await begin(rig)}", b"x")).status == 200
        assert len(left(rig)) == 4
        assert (await rig.request("DELETE", BUCKET)).status == 204
        assert left(rig) == []

    run(steps)


COMPLETE = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>"


async def end_somehow(rig: S3Rig, end: str, query: str, etag: str) -> None:
    if end == "complete":
        await rig.request("POST", KEY, query, COMPLETE.format(etag).encode())
    else:
        await rig.request("DELETE", *((KEY, query) if end == "abort" else (BUCKET,)))


@pytest.mark.parametrize("changes_left", range(5))
@pytest.mark.parametrize("end", ["abort", "complete", "delete the bucket"])
def test_upload_leftovers_of_a_crashed_node_are_collected_without_a_client_retry(end: str, changes_left: int) -> None:
    """The node crashes before it deletes the upload, before or while it deletes the parts, or not at all."""
    node = Mortal()

    async def steps(rig: S3Rig) -> None:
        query = await begin(rig)
        for number in (1, 2, 3):
            etag = (await rig.request("PUT", KEY, f"partNumber={number}&{query}", b"x")).headers["etag"]
        node.changes_left = changes_left
        ending = asyncio.ensure_future(end_somehow(rig, end, query, etag))
        await until(lambda: ending.done() or (node.changes_left or 0) < 0)
        ending.cancel()
        node.changes_left = None
        is_over = any(
            head.deleted for path, head in node.heads.items() if path.startswith((f"{SYSTEM_START}u/", "/b/"))
        )
        there = left(rig)
        await rig.services.buckets.uploads.end_leftovers()
        assert left(rig) == ([] if is_over else there)

    run(steps, node)


def test_collecting_leftovers_spares_an_upload_in_progress() -> None:
    async def steps(rig: S3Rig) -> None:
        query = await begin(rig)
        etag = (await rig.request("PUT", KEY, f"partNumber=1&{query}", b"x")).headers["etag"]
        await rig.services.buckets.uploads.end_leftovers()
        assert (await rig.request("POST", KEY, query, COMPLETE.format(etag).encode())).status == 200

    run(steps)


def test_an_upload_to_a_bucket_that_is_made_again_between_two_pages_of_uploads_goes_on() -> None:
    node = Listed()
    node.advanced = AdvancedSettings(list_page_paths=1)

    async def steps(rig: S3Rig) -> None:
        for _ in range(2):
            await begin(rig)
        old = left(rig)
        uploads = {path: node.heads[path] for path in old}
        assert (await rig.request("DELETE", BUCKET)).status == 204
        node.heads.update(uploads)  # as if the node had died before it deleted them
        query = ""

        async def before(prefix: str, after: str | None) -> None:
            nonlocal query
            if prefix == UPLOADS_START and after is not None and not query:
                assert (await rig.request("PUT", BUCKET)).status == 200
                query = await begin(rig)

        node.before = before
        await rig.services.buckets.uploads.end_leftovers()
        node.before = None
        assert (await rig.request("PUT", KEY, f"partNumber=1&{query}", b"x")).status == 200
        assert not set(old) & set(left(rig))

    run(steps, node)


def test_a_retry_of_a_complete_succeeds_though_the_first_attempt_ends_while_it_lists_the_parts() -> None:
    node = Listed()

    async def steps(rig: S3Rig) -> None:
        query = await begin(rig)
        etag = (await rig.request("PUT", KEY, f"partNumber=1&{query}", b"x")).headers["etag"]
        complete = partial(rig.request, "POST", KEY, query, COMPLETE.format(etag).encode())

        async def before(prefix: str, after: str | None) -> None:
            node.before = None
            assert (await complete()).status == 200

        node.before = before
        assert (await complete()).status == 200

    run(steps, node)
