"""An SDK's invocation id identifies the attempts of one call, and never suppresses the write of another call."""

import hashlib

import msgspec
import pytest

from impl.api.s3.tests.rig import BUCKET, S3Rig, run

KEY = f"{BUCKET}/k"
TAGS = b"<Tagging><TagSet><Tag><Key>k</Key><Value>%d</Value></Tag></TagSet></Tagging>"


class Call(msgspec.Struct, frozen=True):
    method: str
    path: str = KEY
    query: str = ""
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = ()

    async def put_to(self, rig: S3Rig) -> None:
        headers = dict(self.headers) | {"amz-sdk-invocation-id": "always the same"}
        response = await rig.request(self.method, self.path, self.query, self.body, headers)
        assert response.status in (200, 204), response


PUTS = (
    Call("PUT", body=b"one"),
    Call("PUT", body=b"two"),
    Call("PUT", body=b"two", headers=(("x-amz-meta-a", "1"),)),
    Call("PUT", body=b"two", headers=(("content-type", "text/a"),)),
    Call("PUT", headers=(("x-amz-copy-source", "the-bucket/source"),)),
    Call("PUT", headers=(("x-amz-copy-source", "the-bucket/other"),)),
    Call("PUT", query="tagging", body=TAGS % 1),
    Call("PUT", query="tagging", body=TAGS % 2),
    Call("DELETE", query="tagging"),
    Call("PUT", query="acl", headers=(("x-amz-grant-read", f'id="{64 * "0"}"'),)),
    Call("DELETE"),
)
ON_THE_BUCKET = tuple(
    Call("PUT", BUCKET, *rest)
    for rest in (
        ("tagging", TAGS % 1),
        ("tagging", TAGS % 2),
        ("versioning", b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),
        ("versioning", b"<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>"),
    )
)


@pytest.mark.parametrize("calls", [PUTS, ON_THE_BUCKET], ids=["object", "bucket"])
def test_different_calls_take_effect_each_though_a_client_gives_them_one_invocation_id(calls: tuple[Call, ...]) -> None:
    async def steps(rig: S3Rig) -> None:
        for name in ("source", "other"):
            await rig.request("PUT", f"{BUCKET}/{name}", body=name.encode())
        path = calls[0].path.removeprefix("/")
        register = path if "/" in path else f"/b/{path}"
        for call in calls:
            before = rig.node.heads.get(register)
            await call.put_to(rig)
            assert rig.node.heads[register].generation == (before.generation if before else 0) + 1, call

    run(steps)


@pytest.mark.parametrize("call", [*PUTS, *ON_THE_BUCKET], ids=lambda call: f"{call.method} {call.query}")
def test_a_retry_with_the_same_invocation_id_changes_nothing(call: Call) -> None:
    async def steps(rig: S3Rig) -> None:
        for name in ("source", "other", "k"):
            await rig.request("PUT", f"{BUCKET}/{name}", body=name.encode())
        await call.put_to(rig)
        if call.path == KEY:
            await rig.request("PUT", f"{BUCKET}/source", body=b"changed between the attempts")
        done = {path: head for path, head in rig.node.heads.items() if path != "the-bucket/source"}
        await call.put_to(rig)
        assert {path: head for path, head in rig.node.heads.items() if path in done} == done

    run(steps)


def test_a_retried_copy_returns_its_first_result_even_if_the_source_has_changed() -> None:
    async def steps(rig: S3Rig) -> None:
        headers = {"amz-sdk-invocation-id": "1", "x-amz-copy-source": "the-bucket/source"}
        responses = []
        for body in (b"one", b"two"):
            await rig.request("PUT", f"{BUCKET}/source", body=body)
            responses.append(await rig.request("PUT", KEY, headers=headers))
        assert responses[0].text("ChecksumCRC64NVME")
        assert responses[0].body == responses[1].body

    run(steps)


def test_a_different_batch_delete_with_a_used_invocation_id_deletes_its_keys() -> None:
    async def steps(rig: S3Rig) -> None:
        for names in (b"a", b"ba", b"ac"):
            for name in "abc":
                await rig.request("PUT", f"{BUCKET}/{name}", body=b"x")
            objects = b"".join(b"<Object><Key>%c</Key></Object>" % name for name in names)
            await Call("POST", BUCKET, "delete", b"<Delete>%b</Delete>" % objects).put_to(rig)
            gone = {name for name in "abc" if rig.node.heads[f"the-bucket/{name}"].deleted}
            assert gone == set(names.decode())

    run(steps)


def test_a_completed_upload_cannot_be_completed_again_with_other_parts() -> None:
    async def steps(rig: S3Rig) -> None:
        upload = (await rig.request("POST", KEY, "uploads")).text("UploadId")
        for number in (1, 2):
            await rig.request("PUT", KEY, f"partNumber={number}&uploadId={upload}", b"x")
        etag = hashlib.md5(b"x").hexdigest()
        part = "<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>"
        first, second = (
            f"<CompleteMultipartUpload>{part % (number, etag)}</CompleteMultipartUpload>".encode() for number in (1, 2)
        )
        assert (await rig.request("POST", KEY, f"uploadId={upload}", first)).status == 200
        assert (await rig.request("POST", KEY, f"uploadId={upload}", first)).status == 200
        assert (await rig.request("POST", KEY, f"uploadId={upload}", second)).error == "NoSuchUpload"

    run(steps)
