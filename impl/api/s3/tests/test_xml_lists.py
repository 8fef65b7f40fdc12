"""Listings from the API, parsed by botocore, with and without url-encoded names."""

import xml.etree.ElementTree as ET
from typing import Any
from urllib.parse import quote, unquote, urlencode

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.api.s3.tests.botocore_rig import XML_TEXT, moment, parsed, present
from impl.api.s3.tests.rig import BUCKET, S3Rig, run
from impl.api.s3.wire import xml
from impl.api.s3.wire.requests import Owner, VersioningConfiguration
from impl.api.s3.wire.responses import CommonPrefix, ListBucketResult, contents_of
from impl.base.summary import summary_of
from impl.services.buckets.service import write_bucket
from impl.services.rules.bucket import placeholder
from impl.storage.tests.rig import head

NAMES = st.tuples(XML_TEXT, st.none()) | st.tuples(st.text(st.characters(codec="utf-8"), max_size=20), st.just("url"))
"""Names that XML can represent, unencoded, or arbitrary names, url-encoded."""


async def listed(rig: S3Rig, operation: str, **arguments: object) -> Any:
    query = {name.replace("_", "-"): value for name, value in arguments.items() if value is not None}
    return parsed(operation, (await rig.request("GET", BUCKET, urlencode(query))).body)


@given(NAMES)
def test_a_list_of_objects_has_all_fields(named: tuple[str, str | None]) -> None:
    prefix, encoding = named

    async def steps(rig: S3Rig) -> None:
        for key in ("a", "b", "c&1", "d"):
            await rig.request(
                "PUT", f"{BUCKET}/{quote(prefix + key)}", "", b"body", {"x-amz-storage-class": "GLACIER_IR"}
            )
        stored = rig.node.heads[f"{BUCKET[1:]}/{prefix}b"]
        entry: dict[str, Any] = {
            "Key": f"{prefix}b",
            "LastModified": moment(stored.updated_at_ms),
            "ETag": f'"{stored.etag}"',
            "Size": 4,
        }
        entry |= {"StorageClass": "GLACIER_IR", "ChecksumAlgorithm": ["CRC64NVME"], "ChecksumType": "FULL_OBJECT"}
        asked = {"prefix": prefix, "delimiter": "&", "max_keys": 2, "encoding_type": encoding}
        both = present(Name=BUCKET[1:], MaxKeys=2, Delimiter="&", EncodingType=encoding, IsTruncated=True)
        both |= {"Contents": [entry], "CommonPrefixes": [{"Prefix": f"{prefix}c&"}]}

        first = await listed(rig, "ListObjects", marker=f"{prefix}a", **asked)
        assert first["Contents"][0].pop("Owner").keys() == {"ID", "DisplayName"}
        assert first.pop("Prefix") == (quote(prefix) if encoding else prefix)  # botocore does not decode this one
        assert first == both | {"Marker": f"{prefix}a", "NextMarker": f"{prefix}c&"}
        assert "NextMarker" not in await listed(rig, "ListObjects", **asked | {"delimiter": None})

        second = await listed(rig, "ListObjectsV2", list_type=2, start_after=f"{prefix}a", **asked)
        token = second.pop("NextContinuationToken")
        assert second == both | {"Prefix": prefix, "StartAfter": f"{prefix}a", "KeyCount": 2}
        last = await listed(rig, "ListObjectsV2", list_type=2, continuation_token=token, **asked)
        assert (last["ContinuationToken"], last["KeyCount"], last["IsTruncated"]) == (token, 1, False)
        assert "NextContinuationToken" not in last

    run(steps)


@given(NAMES)
def test_lists_of_versions_and_uploads_say_where_they_continue(named: tuple[str, str | None]) -> None:
    prefix, encoding = named

    async def steps(rig: S3Rig) -> None:
        for key in "ab":
            await rig.request("PUT", f"{BUCKET}/{quote(prefix + key)}")
            await rig.request("POST", f"{BUCKET}/{quote(prefix + key)}", "uploads")
        for most, following in ((1, f"{prefix}a"), (2, "")):
            versions = await listed(rig, "ListObjectVersions", versions="", max_keys=most, encoding_type=encoding)
            uploads = await listed(rig, "ListMultipartUploads", uploads="", max_uploads=most, encoding_type=encoding)
            assert versions["IsTruncated"] == uploads["IsTruncated"] == bool(following)
            marker = uploads.get("NextKeyMarker", "")  # botocore does not decode uploads
            assert versions.get("NextKeyMarker", "") == (unquote(marker) if encoding else marker) == following
            assert len(versions["Versions"]) == len(uploads["Uploads"]) == most

    run(steps)


def test_a_list_has_the_bytes_that_s3_sends() -> None:
    summary = summary_of("", replace(head(1, None), updated_at_ms=1255369830123, etag="5f3a", size_bytes=434234))
    listed = ListBucketResult(
        name="quotes",
        prefix="N",
        marker="Ned",
        next_marker="N/",
        max_keys=40,
        delimiter="/",
        encoding_type=None,
        is_truncated=True,
        contents=contents_of([("a&b <c>", summary)], Owner("75aa", "mtd"), None),
        common_prefixes=[CommonPrefix("N/")],
    )
    assert xml.write(listed).decode() == (
        '<?xml version="1.0" encoding="UTF-8"?>\n'
        '<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Name>quotes</Name><Prefix>N</Prefix>'
        "<Marker>Ned</Marker><NextMarker>N/</NextMarker><MaxKeys>40</MaxKeys><Delimiter>/</Delimiter>"
        "<IsTruncated>true</IsTruncated><Contents><Key>a&amp;b &lt;c&gt;</Key>"
        "<LastModified>2009-10-12T17:50:30.123Z</LastModified><ETag>&quot;5f3a&quot;</ETag><Size>434234</Size>"
        "<Owner><ID>75aa</ID><DisplayName>mtd</DisplayName></Owner><StorageClass>STANDARD</StorageClass></Contents>"
        "<CommonPrefixes><Prefix>N/</Prefix></CommonPrefixes></ListBucketResult>"
    )


def test_versions_and_markers_keep_their_order() -> None:
    async def steps(rig: S3Rig) -> None:
        await rig.request("PUT", BUCKET, "versioning", xml.write(VersioningConfiguration("Enabled")))
        for method in ("PUT", "DELETE", "PUT"):
            await rig.request(method, f"{BUCKET}/k")
        document = ET.fromstring((await rig.request("GET", BUCKET, "versions")).body)
        assert [child.tag.rpartition("}")[2] for child in document][-3:] == ["Version", "DeleteMarker", "Version"]

    run(steps)


@pytest.mark.parametrize("region, text", [("us-east-1", None), ("eu-west-1", "eu-west-1")])
def test_a_bucket_has_its_region(region: str, text: str | None) -> None:
    async def steps(rig: S3Rig) -> None:
        await write_bucket(rig.node, placeholder("other", 0, region), "etag")
        assert ET.fromstring((await rig.request("GET", "/other", "location")).body).text == text

    run(steps)
