"""boto3 with every checksum algorithm and type, for every way to write: in headers, and over TLS in trailers."""

import base64
import hashlib
import itertools
from typing import Any

import pytest
import urllib3
from awscrt import checksums

from integration.support.encrypting import CUSTOMER, content
from integration.support.s3_fixtures import refused
from integration.support.tls import TlsNodes
from integration.support.tls import nodes as nodes

pytestmark = [pytest.mark.clients, pytest.mark.parametrize("nodes", ["httptools"], indirect=True)]

DIGESTS = {
    "CRC32": lambda body: checksums.crc32(body).to_bytes(4),
    "CRC32C": lambda body: checksums.crc32c(body).to_bytes(4),
    "CRC64NVME": lambda body: checksums.crc64nvme(body).to_bytes(8),
    "SHA1": lambda body: hashlib.sha1(body).digest(),
    "SHA256": lambda body: hashlib.sha256(body).digest(),
}
KINDS = [(name, "FULL_OBJECT") for name in DIGESTS if "CRC" in name]
KINDS += [(name, "COMPOSITE") for name in DIGESTS if name != "CRC64NVME"]
BODY = content(70_000)
SOURCE, AT = ({"Bucket": "bucket", "Key": key} for key in ("source", "checked"))


def checksum(algorithm: str, body: bytes) -> str:
    return base64.b64encode(DIGESTS[algorithm](body)).decode()


@pytest.fixture(params=["plain", "tls-and-sse-c"])
def way(request: pytest.FixtureRequest, nodes: TlsNodes) -> tuple[Any, dict[str, Any]]:
    """Return a client and the arguments that address the object: over plain HTTP, or over TLS with SSE-C."""
    nodes.client().put_object(**SOURCE, Body=BODY)
    if request.param == "plain":
        return nodes.client(), AT
    return nodes.by_tls(nodes.files["certificate_file"]), AT | CUSTOMER


@pytest.mark.deep
def test_puts_and_copies_support_every_checksum_algorithm(way: tuple[Any, dict[str, Any]]) -> None:
    s3, at = way
    for algorithm in DIGESTS:
        name, value = f"Checksum{algorithm}", checksum(algorithm, BODY)
        for write, given in (
            (s3.put_object, {"Body": BODY, "ChecksumAlgorithm": algorithm}),
            (s3.put_object, {"Body": BODY, name: value}),
            (s3.copy_object, {"CopySource": SOURCE, "ChecksumAlgorithm": algorithm}),
        ):
            write(**at, **given)
            got = s3.get_object(**at, ChecksumMode="ENABLED")
            assert (got[name], got["ChecksumType"], got["Body"].read()) == (value, "FULL_OBJECT", BODY)
        with refused("BadDigest"):
            s3.put_object(**at, Body=b"other", **{name: value})


@pytest.mark.deep
def test_uploaded_and_copied_parts_support_every_checksum_algorithm_and_type(way: tuple[Any, dict[str, Any]]) -> None:
    (s3, at), first = way, content(5 * 1024 * 1024)
    for algorithm, kind in KINDS:
        name = f"Checksum{algorithm}"
        begun = at | {
            "UploadId": s3.create_multipart_upload(**at, ChecksumAlgorithm=algorithm, ChecksumType=kind)["UploadId"]
        }
        sent = s3.upload_part(**begun, PartNumber=1, Body=first, ChecksumAlgorithm=algorithm)
        copied = s3.upload_part_copy(**begun, PartNumber=2, CopySource=SOURCE)["CopyPartResult"]
        parts = [{"PartNumber": n, "ETag": part["ETag"], name: part[name]} for n, part in enumerate((sent, copied), 1)]
        done = s3.complete_multipart_upload(**begun, MultipartUpload={"Parts": parts})
        composite = checksum(algorithm, DIGESTS[algorithm](first) + DIGESTS[algorithm](BODY)) + "-2"
        expected = composite if kind == "COMPOSITE" else checksum(algorithm, first + BODY)
        assert done[name] == s3.head_object(**at, ChecksumMode="ENABLED")[name] == expected
        part = s3.get_object(**at, PartNumber=2, ChecksumMode="ENABLED")
        assert (part.get(name), part["Body"].read()) == (copied[name] if kind == "COMPOSITE" else None, BODY)


def test_form_uploads_verify_every_checksum_algorithm(nodes: TlsNodes) -> None:
    for algorithm, (body, status) in itertools.product(DIGESTS, ((b"other", 400), (BODY, 204))):
        name, value = f"x-amz-checksum-{algorithm.lower()}", checksum(algorithm, BODY)
        fields = {name: value, "x-amz-checksum-algorithm": algorithm}
        form = nodes.client().generate_presigned_post(
            **AT, Fields=fields, Conditions=[dict([each]) for each in fields.items()]
        )
        response = urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("name", body)}, timeout=30)
        assert (response.status, response.headers.get(name)) == (status, value if body == BODY else None), response.data


def test_every_checksum_setting_of_boto3_works(nodes: TlsNodes) -> None:
    for sending, checking in itertools.product(("when_supported", "when_required"), repeat=2):
        s3 = nodes.client(request_checksum_calculation=sending, response_checksum_validation=checking)
        s3.put_object(**AT, Body=BODY)
        got, algorithm = s3.get_object(**AT), "CRC32" if sending == "when_supported" else "CRC64NVME"
        assert (got["Body"].read(), f"Checksum{algorithm}" in got) == (BODY, checking == "when_supported")
