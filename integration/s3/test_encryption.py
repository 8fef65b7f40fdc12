"""Each kind of encryption with each way to write and read, compared byte by byte; and what must stay secret."""

import base64
import hashlib
import json
import random
from collections.abc import Iterator
from typing import Any

import pytest
import urllib3

from integration.support import presets
from integration.support.cluster import Nodes, read_files, running
from integration.support.encrypting import (
    COPYING,
    CUSTOMER,
    CUSTOMER_KEY,
    ENCRYPTED,
    KMS,
    READING,
    WRITING,
    content,
    encrypt_by_default,
    mode_of,
    read,
    selected,
    upload,
)
from integration.support.presets import MASTER_SECRET
from integration.support.s3_fixtures import bucket as bucket
from integration.support.s3_fixtures import refused
from integration.support.s3_fixtures import s3 as s3

pytestmark = pytest.mark.gate

FRAME = 64 * 1024
WRONG = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": bytes(32)}
At = dict[str, str]


@pytest.fixture(scope="module", params=[1, pytest.param(3, marks=pytest.mark.deep)])
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    root = tmp_path_factory.mktemp("encrypting")
    (root / "archive").mkdir()
    more = {
        "archive": {"archive_type": "directory", "directory": {"path": str(root / "archive")}},
        "logging": {"format": "json", "level": "debug", "access_every": 1},
    }
    cluster = Nodes(root, request.param, preset=presets.ENCRYPTING, trace=True, more=more)
    with running(cluster):
        yield cluster


@pytest.fixture
def at(bucket: str) -> At:
    return {"Bucket": bucket, "Key": "k"}


@pytest.mark.deep
@pytest.mark.parametrize("mode", ENCRYPTED)
def test_clients_see_the_size_etag_checksum_and_bytes_of_the_plaintext(
    nodes: Nodes, s3: Any, at: At, mode: str, is_small: bool
) -> None:
    other = nodes.client(nodes.names[-1])
    for size in (0, 1, FRAME - 28, FRAME, 3 * FRAME + 1, *(() if is_small else (129 * FRAME,))):
        body = content(size)
        put = s3.put_object(**at, Body=body, **WRITING[mode])
        assert (put["ETag"] == f'"{hashlib.md5(body).hexdigest()}"') == (mode == "sse-s3")
        head = other.head_object(**at, **READING[mode], ChecksumMode="ENABLED")
        (listed,) = other.list_objects_v2(Bucket=at["Bucket"])["Contents"]
        assert (head["ContentLength"], head["ETag"]) == (listed["Size"], listed["ETag"]) == (size, put["ETag"])
        assert (mode_of(put), mode_of(head), head["ChecksumCRC32"]) == (mode, mode, put["ChecksumCRC32"])
        assert "wrapped" not in str(head)
        assert read(other, at, mode) == body
    for first, last in ((0, 0), (FRAME - 1, FRAME), (FRAME, 2 * FRAME - 1), (5, size + 9), (size - 1, size - 1)):
        assert read(other, at, mode, Range=f"bytes={first}-{last}") == body[first : last + 1]
    found = s3.get_object_attributes(**at, **READING[mode], ObjectAttributes=["ObjectSize", "Checksum"])
    assert (found["ObjectSize"], found["Checksum"]["ChecksumCRC32"]) == (size, put["ChecksumCRC32"])


@pytest.mark.parametrize("mode", ENCRYPTED)
def test_parts_of_any_numbers_and_sizes_make_one_object(s3: Any, at: At, mode: str) -> None:
    parts = {2: content(FRAME + 7), 3: content(FRAME + 7)[::-1], 7: content(3), 9999: content(FRAME), 10_000: b""}
    whole = b"".join(parts.values())
    assert upload(s3, at, mode, parts)["ETag"].endswith('-5"')
    s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert read(s3, at, mode) == whole
    assert read(s3, at, mode, PartNumber=3) == parts[7]
    assert read(s3, at, mode, Range=f"bytes={FRAME}-{3 * FRAME}") == whole[FRAME : 3 * FRAME + 1]


@pytest.mark.deep
@pytest.mark.parametrize("source", WRITING)
def test_copies_of_objects_and_parts_take_any_mode_but_never_lose_their_encryption(
    s3: Any, at: At, source: str
) -> None:
    to, copied = at | {"Key": "copy"}, {"CopySource": at, **COPYING[source]}
    inherited = "sse-s3" if source == "sse-c" else source
    for body in (content(100), content(2 * FRAME)):
        s3.put_object(**at, Body=body, **WRITING[source])
        for mode in WRITING:
            expected = inherited if mode == "plain" else mode
            assert mode_of(s3.copy_object(**to, **copied, **WRITING[mode])) == expected
            assert read(s3, to, expected) == body
    for mode in WRITING:
        begun = to | READING[mode] | {"UploadId": s3.create_multipart_upload(**to, **WRITING[mode])["UploadId"]}
        if mode == "plain" != source:
            with refused("InvalidRequest", 400):
                s3.upload_part_copy(**begun, **copied, PartNumber=1)
            continue
        part = s3.upload_part_copy(**begun, **copied, PartNumber=1, CopySourceRange="bytes=9-70000")
        listed = [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"]}]
        completed = s3.complete_multipart_upload(**begun, MultipartUpload={"Parts": listed})
        assert (mode_of(part), completed.get("SSEKMSKeyId")) == (mode, WRITING[mode].get("SSEKMSKeyId"))
        assert read(s3, to, mode) == body[9:70001]


def test_each_version_keeps_its_own_key(s3: Any, at: At) -> None:
    body = content(2 * FRAME)
    s3.put_object(**at, Body=body, **CUSTOMER)
    s3.put_bucket_versioning(Bucket=at["Bucket"], VersioningConfiguration={"Status": "Enabled"})
    s3.copy_object(**at, CopySource=at, **COPYING["sse-c"], **KMS)
    assert read(s3, at, "sse-kms") == read(s3, at, "sse-c", VersionId="null") == body


@pytest.mark.deep
def test_a_buckets_default_holds_for_every_way_to_write(nodes: Nodes, s3: Any, bucket: str, at: At) -> None:
    source, body = at | {"Key": "from before"}, content(FRAME + 1)
    s3.put_object(**source, Body=body)
    encrypt_by_default(s3, bucket, "alias/payroll", BlockedEncryptionTypes={"EncryptionType": ["SSE-C"]})
    form = s3.generate_presigned_post(**at)
    for versioning in ("Suspended", "Enabled"):
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": versioning})
        for write in (
            lambda: s3.put_object(**at, Body=body),
            lambda: s3.copy_object(**at, CopySource=source),
            lambda: upload(s3, at, "plain", {1: body}),
            lambda: urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("k", body)}),
            lambda: nodes.put("n1", f"{bucket}/k", body),
        ):
            s3.delete_object(**at)
            write()
            assert read(s3, at, "sse-kms") == nodes.get("n1", f"{bucket}/k").body == body
            assert hashlib.md5(body).hexdigest() not in s3.head_object(**at)["ETag"]
    assert [nodes.put("n1", f"{bucket}/k", b"x", x_amberio_write_id="w").status for _ in range(2)] == [201, 200]
    assert read(s3, source, "plain") == body
    assert mode_of(s3.put_object(**at, Body=b"small", **WRITING["sse-s3"])) == "sse-s3"
    with refused("AccessDenied"):
        s3.put_object(**at, Body=b"", **CUSTOMER)


@pytest.mark.deep
def test_iceberg_metadata_follows_the_buckets_default(nodes: Nodes, s3: Any, bucket: str) -> None:
    encrypt_by_default(s3, bucket)
    namespaces = f"/_/iceberg/v1/{bucket}/namespaces"
    table = {"name": "t", "schema": {"type": "struct", "fields": []}}
    assert nodes.ask("n1", "POST", namespaces, b'{"namespace": ["n"]}').status == 200
    assert nodes.ask("n1", "POST", f"{namespaces}/n/tables", json.dumps(table).encode()).status == 200
    loaded = nodes.ask("n1", "GET", f"{namespaces}/n/tables/t").json
    key = loaded["metadata-location"].removeprefix(f"s3://{bucket}/")
    assert json.loads(read(s3, {"Bucket": bucket, "Key": key}, "sse-s3")) == loaded["metadata"]


@pytest.mark.deep
def test_a_query_reads_the_plaintext_and_no_more_than_it_needs(s3: Any, at: At) -> None:
    body = b"".join(b"%d,%s\n" % (number, b"x" * 500) for number in range(6000))
    s3.put_object(**at, Body=body, **CUSTOMER)
    with refused("InvalidRequest"):
        selected(s3, "SELECT * FROM S3Object", {"CSV": {}}, **at)
    for _ in range(2):  # more queries than may run at once: each must give its slot back
        assert selected(s3, "SELECT * FROM S3Object", {"CSV": {}}, **at, **CUSTOMER)[0] == body
        first, stats = selected(s3, "SELECT * FROM S3Object LIMIT 1000", {"CSV": {}}, **at, **CUSTOMER)
        assert first.splitlines() == body.splitlines()[:1000] and stats["BytesScanned"] < len(body) // 2
        with refused("InvalidQuery", 400):
            selected(s3, "DROP TABLE S3Object", {"CSV": {}}, **at, **CUSTOMER)


def test_without_the_customers_key_nothing_is_read_or_added(nodes: Nodes, s3: Any, at: At) -> None:
    s3.put_object(**at, Body=b"x", **CUSTOMER)
    begun = at | {"UploadId": s3.create_multipart_upload(**at, **CUSTOMER)["UploadId"]}
    for key, code, status in (({}, "InvalidRequest", 400), (WRONG, "AccessDenied", 403)):
        with refused(code, status):
            s3.get_object(**at, **key)
        with refused(str(status)):
            s3.head_object(**at, **key)
        with refused(code, status):
            s3.copy_object(**at, CopySource=at, **{f"CopySource{name}": value for name, value in key.items()})
        with refused("InvalidRequest"):
            s3.upload_part(**begun, PartNumber=1, Body=b"x", **key)
    assert nodes.get("n1", f"{at['Bucket']}/k").status == 400


def test_a_request_that_contradicts_itself_writes_nothing(s3: Any, at: At) -> None:
    for asked, code in (
        (CUSTOMER | {"ServerSideEncryption": "AES256"}, "InvalidArgument"),
        (WRONG | {"SSECustomerKey": b"short"}, "InvalidArgument"),
        (CUSTOMER | {"SSECustomerKeyMD5": "AAAA"}, "InvalidArgument"),
        (CUSTOMER | {"SSECustomerAlgorithm": "DES"}, "InvalidEncryptionAlgorithmError"),
        ({"SSECustomerAlgorithm": "AES256"}, "InvalidArgument"),
        ({"SSEKMSKeyId": "payroll"}, "InvalidArgument"),
        ({"ServerSideEncryption": "aes:kms"}, "InvalidArgument"),
        (KMS | {"SSEKMSEncryptionContext": "W10="}, "InvalidArgument"),
        (KMS | {"SSEKMSKeyId": "unknown"}, "KMS.NotFoundException"),
        (KMS | {"SSEKMSKeyId": "../../sys/seal"}, "KMS.NotFoundException"),
        (KMS | {"ContentMD5": "A" * 22 + "=="}, "BadDigest"),
    ):
        with refused(code, 400):
            s3.put_object(**at, Body=b"x", **asked)
    assert s3.list_objects_v2(Bucket=at["Bucket"])["KeyCount"] == 0


def test_a_retry_gets_the_first_outcome_unless_it_asks_for_another_key(s3: Any, at: At) -> None:
    def as_one_call(request: Any, **_: object) -> None:
        request.headers["amz-sdk-invocation-id"] = "the same"

    s3.meta.events.register("before-send.s3.PutObject", as_one_call)
    first, again = (s3.put_object(**at, Body=b"x", IfNoneMatch="*", **CUSTOMER)["ETag"] for _ in range(2))
    assert first == again
    with refused("PreconditionFailed"):
        s3.put_object(**at, Body=b"x", IfNoneMatch="*", **WRONG)


@pytest.mark.deep
def test_no_disk_origin_log_or_trace_has_plaintext_or_a_key(nodes: Nodes, s3: Any, at: At) -> None:
    secret, public, pin = random.randbytes(12).hex().encode(), random.randbytes(12).hex().encode(), b"4711"
    for mode in WRITING:
        body = public if mode == "plain" else secret
        s3.put_object(**at | {"Key": f"small-{mode}"}, Body=body, **WRITING[mode])
        upload(s3, at | {"Key": mode}, mode, {1: body * 9000})
        for key in (f"copy-{mode}", mode):
            copied = {"CopySource": at | {"Key": mode}, "MetadataDirective": "REPLACE", **COPYING[mode]}
            s3.copy_object(**at | {"Key": key}, **copied)
    checksum = s3.put_object(**at, Body=pin, ChecksumAlgorithm="SHA256", **CUSTOMER)["ChecksumSHA256"]
    with refused("InvalidRequest"):
        s3.get_object(**at | {"Key": "plain"}, **CUSTOMER)
    encoded = base64.b64encode(CUSTOMER_KEY).rstrip(b"=")
    nodes.ask("n1", "PUT", f"/{at['Bucket']}/k?x-amz-server-side-encryption-customer-key={encoded.decode()}")
    digests = checksum.encode(), hashlib.md5(pin).hexdigest().encode()
    hidden = (secret, CUSTOMER_KEY, encoded, CUSTOMER_KEY.hex().encode(), MASTER_SECRET.encode(), *digests)
    files = {file: content for file, content in read_files(nodes.root).items() if file.suffix != ".yaml"}
    assert {file.relative_to(nodes.root).parts[0] for file in files if public in files[file]} == {"disks", "archive"}
    assert [(file, text) for file in files for text in hidden if text in files[file]] == []
