"""Headers stored with an object are returned as sent, however the object was written."""

from collections.abc import Awaitable, Callable
from email.header import decode_header

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.api.s3.tests.rig import BUCKET, S3Rig, run

KEY = f"{BUCKET}/k"
KEPT = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-meta-one",
    "x-amz-website-redirect-location",
)
VALUES = st.text(
    st.sampled_from("aZ09 ,;=\"'/-é\xff") | st.characters(min_codepoint=0x21, max_codepoint=0x7E),
    min_size=1,
    max_size=30,
).filter(lambda text: text == text.strip())


async def put(rig: S3Rig, sent: dict[str, str]) -> None:
    assert (await rig.request("PUT", KEY, body=b"x", headers=sent)).status == 200


async def copy(rig: S3Rig, sent: dict[str, str]) -> None:
    await rig.request("PUT", f"{BUCKET}/source", body=b"x")
    copying = {"x-amz-copy-source": "the-bucket/source", "x-amz-metadata-directive": "REPLACE"}
    assert (await rig.request("PUT", KEY, headers=sent | copying)).status == 200


async def upload(rig: S3Rig, sent: dict[str, str]) -> None:
    query = f"uploadId={(await rig.request('POST', KEY, 'uploads', headers=sent)).text('UploadId')}"
    etag = (await rig.request("PUT", KEY, f"partNumber=1&{query}", b"x")).headers["etag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    assert (await rig.request("POST", KEY, query, document)).status == 200


@pytest.mark.parametrize("write", [put, copy, upload])
@settings(max_examples=30, deadline=None)
@example(sent={"x-amz-meta-one": "gr\xc3\xbcn"})
@given(sent=st.dictionaries(st.sampled_from(KEPT), VALUES))
def test_headers_come_back_as_they_were_sent(
    write: Callable[[S3Rig, dict[str, str]], Awaitable[None]], sent: dict[str, str]
) -> None:
    async def steps(rig: S3Rig) -> None:
        await write(rig, sent)
        for method in ("GET", "HEAD"):
            headers = (await rig.request(method, KEY)).headers
            if not sent.get("x-amz-meta-one", "").isascii():  # RFC 2047
                assert headers["x-amz-meta-one"].isascii()
                headers["x-amz-meta-one"] = decode_header(headers["x-amz-meta-one"])[0][0].decode("latin-1")
            assert {name: headers.get(name) for name in sent} == sent

    run(steps)
