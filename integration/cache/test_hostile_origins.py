"""Buckets whose origin sends garbage, misleading responses, or nothing."""

import io
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from impl.config.schema import MIB
from impl.origin.remote.bucket.labels import ENCRYPTED
from integration.support import moto_server
from integration.support.attached import attached, refusal, unattached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Fault, Moto, stalled
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate

PARTIAL = '206 Partial Content\r\nETag: "e"\r\nLast-Modified: Wed, 01 Jan 2025 00:00:00 GMT\r\nContent-Range: bytes '
PORTAL = "<html><body>Please log in</body></html>"
NESTED = f"<ListBucketResult>{'<a>' * 5000}{'</a>' * 5000}</ListBucketResult>"


def answer_with(moto: Moto, head: str, body: str) -> None:
    def answer(request: dict[str, Any]) -> Fault:
        request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0))
        sent = "" if request["REQUEST_METHOD"] == "HEAD" else body
        with suppress(OSError):
            request["werkzeug.socket"].sendall(f"HTTP/1.1 {head}\r\nConnection: close\r\n\r\n{sent}".encode())
        return "cut"

    moto.trouble = answer


@pytest.mark.deep
@pytest.mark.parametrize(
    ("line", "head", "body", "status"),
    [
        ("GET /k", "499 Client Closed Request", "", 503),
        ("GET /k?tagging", "299 Fine", "<Tagging/>", 503),
        ("GET /k", f"{PARTIAL}0-{2**70}/{2**71}", "x", 503),
        ("GET /k", f"{PARTIAL}0-0/-5", "x", 503),
        ("GET /k", f"{PARTIAL}0-2/3", "too long", 503),
        ("GET /k?partNumber=1", f"{PARTIAL}0-2/3", "too long", 503),
        ("GET /k?partNumber=1", f"{PARTIAL}0-2/3", "", 503),
        ("GET /", "200 OK", PORTAL, 503),
        ("GET /", "200 OK", '<?xml version="1.0" encoding="unknown"?><ListBucketResult/>', 503),
        pytest.param("GET /", "200 OK", NESTED, 503, id="nested"),
        ("PUT /k", "200 OK", "", 503),
        ("PUT /k", '304 Not Modified\r\nETag: "e"', "", 503),
        ("DELETE /k", "200 OK", PORTAL, 503),
        ("DELETE /k?tagging", "200 OK", "<Unclosed>", 503),
        ("POST /k?uploadId=u", "200 OK", "  ", 503),
        ("POST /k?uploadId=u", "200 OK", '<Error xmlns="s3"><Code>InternalError</Code></Error>', 503),
    ],
)
def test_garbage_is_neither_a_success_nor_a_500(
    nodes: Nodes, moto: Moto, line: str, head: str, body: str, status: int
) -> None:
    name = attached(nodes, moto).name
    answer_with(moto, head, body)
    reply = nodes.request(line.replace(" ", f" /{name}"), b"body" if line.startswith("P") else None)
    assert reply.status == status
    assert line.startswith("GET") or reply.headers["x-amberio-outcome"] == "unknown"


@pytest.mark.deep
def test_a_batch_delete_with_too_many_results_fails_and_its_keys_are_looked_up_again(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.clients[0].put("k", b"body")
    bucket.origin.delete_object(Key="k")
    answer_with(moto, "200 OK", f"<DeleteResult>{'<Deleted/>' * 2000}</DeleteResult>")
    assert refusal(bucket.clients[0].delete_objects, Delete={"Objects": [{"Key": "k"}]})[0] == 503
    moto.reset()
    assert bucket.clients[0].get("k") is None


@pytest.mark.deep
def test_an_object_with_thousands_of_tags_is_not_copied(nodes: Nodes, moto: Moto) -> None:
    bucket, local = attached(nodes, moto), unattached(nodes, moto)
    local.clients[0].create_bucket()
    bucket.clients[0].put("k", b"body", Tagging="a=b")
    answer_with(moto, "200 OK", f"<Tagging>{'<Tag/>' * 2000}</Tagging>")
    reply = nodes.request(f"PUT /{local.name}/k", b"", x_amz_copy_source=f"/{bucket.name}/k")
    assert reply.status == 503 and b"2000 tags" in reply.body


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_through"])
@pytest.mark.parametrize("body", ["404 page not found", "<Error><Code>NoSuchBucket</Code></Error>"])
def test_an_unrelated_404_is_not_taken_for_a_missing_key(nodes: Nodes, moto: Moto, mode: str, body: str) -> None:
    bucket = attached(nodes, moto, mode=mode)
    bucket.clients[0].put("written", b"body")
    bucket.origin.put("unread", b"body")
    answer_with(moto, "404 Not Found\r\nx-amz-request-id: 1", body)
    for line in ("DELETE /written", "HEAD /unread", "GET /unread"):
        assert nodes.request(line.replace(" ", f" /{bucket.name}")).status not in (200, 204, 404), line
    moto.reset()
    wait_until(lambda: nodes.request(f"GET /{bucket.name}/unread").body == b"body")


@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_a_write_fails_if_the_origin_stores_other_bytes(nodes: Nodes, moto: Moto, mode: str) -> None:
    def alter(request: dict[str, Any]) -> None:
        if request["REQUEST_METHOD"] == "PUT" and request["PATH_INFO"].endswith("/k"):
            request["wsgi.input"] = io.BytesIO(request["wsgi.input"].read(int(request["CONTENT_LENGTH"])).upper())

    bucket = attached(nodes, moto, mode=mode)
    moto.trouble = alter
    reply = nodes.request(f"PUT /{bucket.name}/k", b"first")
    assert reply.status >= 400 and b"other bytes" in reply.body and bucket.origin.get("k") == b"FIRST"
    moto.reset()
    bucket.clients[1].put("k", b"second")
    assert bucket.origin.get("k") == b"second"


@pytest.mark.deep
def test_last_modified_after_a_write_is_the_origins(nodes: Nodes, moto: Moto, monkeypatch: pytest.MonkeyPatch) -> None:
    bucket = attached(nodes, moto)
    application = moto._application

    def like_s3(request: dict[str, Any], start: Any) -> Any:
        omitted = "last-modified" if request["REQUEST_METHOD"] == "PUT" else ""
        return application(request, lambda status, pairs: start(status, [p for p in pairs if p[0].lower() != omitted]))

    monkeypatch.setattr(moto, "_application", like_s3)
    monkeypatch.setattr("moto.s3.models.utcnow", lambda: datetime(2020, 1, 2, tzinfo=UTC).replace(tzinfo=None))
    bucket.clients[0].put("k", b"body")
    assert bucket.clients[1].head_object(Key="k")["LastModified"] == datetime(2020, 1, 2, tzinfo=UTC)
    assert [line.split()[0] for line in moto.seen if "/k?" in line] == ["PUT", "HEAD"]


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_clients_do_not_see_a_test_object_that_cannot_be_deleted(nodes: Nodes, moto: Moto, mode: str) -> None:
    moto.trouble = lambda request: "conflict" if request["REQUEST_METHOD"] == "DELETE" else None
    bucket = attached(nodes, moto, mode=mode)
    assert bucket.origin.listed() and not bucket.clients[0].listed()
    assert "CommonPrefixes" not in bucket.clients[0].list_objects_v2(Delimiter="/")
    assert "Uploads" not in bucket.clients[0].list_multipart_uploads()


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_a_key_with_a_dot_segment_never_reaches_the_origin(nodes: Nodes, moto: Moto, mode: str) -> None:
    bucket = attached(nodes, moto, mode=mode)
    assert refusal(bucket.clients[0].put, "public/../secret") == (400, "InvalidArgument")
    assert not [line for line in moto.seen if "secret" in line]


def test_a_delete_that_cannot_be_sent_fails_only_if_the_origin_has_the_key(nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    bucket.clients[0].create_bucket()
    for key in ("a/../k", "a/../kept"):
        bucket.clients[0].put(key, b"ours")
    bucket.origin.put("a/../kept", b"theirs")
    bucket.admin("PUT origin", **bucket.settings(), mode="write_through")
    wait_until(lambda: bucket.admin("GET cache")["transfer"]["failed"])
    assert nodes.request(f"DELETE /{bucket.name}/a/../k").status == 204
    reply = nodes.request(f"DELETE /{bucket.name}/a/../kept")
    assert reply.status >= 400 and b"delete it there" in reply.body
    assert bucket.origin.listed() == ["a/../kept"]


def test_a_shared_bucket_does_not_serve_the_ciphertext_of_a_site(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put("site/k", b"ciphertext", Metadata={ENCRYPTED: "1 1 etag"})
    for client in bucket.clients:
        assert refusal(client.get, "site/k")[0] == refusal(client.get, "site/k", PartNumber=1)[0] == 409


@pytest.mark.deep
@pytest.mark.parametrize(
    ("name", "given"),
    [
        ("encryption", {"ServerSideEncryption": "AES256"}),
        ("storage class", {"StorageClass": "STANDARD_IA"}),
        ("user metadata", {"Metadata": {"large": "v" * 3000}}),
        ("website redirect", {"WebsiteRedirectLocation": "/other"}),
    ],
)
def test_a_new_version_strips_no_property_of_a_foreign_object(
    nodes: Nodes, moto: Moto, name: str, given: dict[str, object]
) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.origin.put("k", b"theirs", **given)
    client = bucket.clients[0]
    client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    assert refusal(client.delete_object, Key="k") == (409, "ForeignObject")
    assert name.encode() in nodes.request(f"PUT /{bucket.name}/k", b"ours").body
    assert bucket.origin.get("k") == client.get("k") == b"theirs"
    client.put_bucket_versioning(VersioningConfiguration={"Status": "Suspended"})
    client.put("k", b"ours")
    assert bucket.origin.get("k") == b"ours"


@pytest.mark.deep
def test_tags_that_were_unreadable_at_the_import_stay_with_the_older_version(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.origin.put("k", b"theirs", Tagging="a=b")
    client = bucket.clients[0]
    client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    moto.trouble = lambda request: "deny" if "tagging" in request["QUERY_STRING"] else None
    assert client.get("k") == b"theirs"
    assert refusal(client.put, "k", b"ours") == (409, "ForeignObject")
    moto.reset()
    client.put("k", b"ours")
    assert client.get_object_tagging(Key="k", VersionId="null")["TagSet"] == [{"Key": "a", "Value": "b"}]


@pytest.mark.deep
def test_a_new_version_strips_no_storage_class_that_was_set_after_the_import(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.origin.put("k", b"theirs")
    client = bucket.clients[0]
    client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    assert client.get("k") == b"theirs"
    bucket.origin.put("k", b"theirs", StorageClass="STANDARD_IA")
    assert refusal(client.put, "k", b"ours") == (409, "ForeignObject")


@pytest.mark.deep
@pytest.mark.parametrize(
    ("name", "field", "value"),
    [("storage class", "StorageClass", "STANDARD_IA"), ("encryption", "ServerSideEncryption", "AES256")],
)
def test_taking_a_foreign_object_as_a_version_does_not_strip_it(
    nodes: Nodes, moto: Moto, name: str, field: str, value: str
) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.clients[0].put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    bucket.clients[0].put("k", b"first")
    bucket.origin.put("k", b"theirs", **{field: value})
    assert refusal(bucket.clients[0].put, "k", b"second")[1] == "OriginConflict"
    assert name in " ".join(nodes.amberio("origin", "take-theirs", f"{bucket.name}/k").err.split())
    assert bucket.origin.head_object(Key="k")[field] == value


@pytest.mark.deep
def test_a_refused_restore_names_the_command_that_caches_a_foreign_object(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.origin.put("k", bytes(2 * MIB))
    assert "amberio origin warm" in " ".join(nodes.amberio("origin", "restore", f"{bucket.name}/k").err.split())
    nodes.json("origin", "warm", f"{bucket.name}/k")
    moto.reset()
    assert bucket.clients[0].get("k") == bytes(2 * MIB)
    assert not [line for line in moto.seen if "/k?" in line]


@pytest.mark.deep
def test_a_label_with_an_endless_number_is_ignored(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.clients[0].put("own", b"body")
    label = bucket.origin.head_object(Key="own")["Metadata"]
    bucket.origin.put("forged", b"body", Metadata=label | {"amberio-generation": "1" * 4400})
    assert bucket.clients[0].get("forged") == b"body"


@pytest.mark.deep
def test_an_object_with_as_much_metadata_as_s3_allows_is_read(nodes: Nodes, moto: Moto) -> None:
    name = attached(nodes, moto).name
    metadata = "".join(f"\r\nx-amz-meta-{number:x}: v" for number in range(500))
    answer_with(moto, f"{PARTIAL}0-3/4{metadata}", "body")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("http.client._MAXHEADERS", 1000)
        assert nodes.request(f"GET /{name}/k").body == b"body"


@pytest.mark.deep
def test_readers_that_wait_for_the_origin_leave_the_memory_to_others(tmp_path: Path) -> None:
    body = bytes(16 * MIB)
    with (
        moto_server.running() as moto,  # The module's origin also counts the background requests of its cluster.
        running(Nodes(tmp_path, 1, preset=ADMINISTERED, limits={"downloads_bytes_max": 4 * MIB})) as node,
    ):
        bucket = attached(node, moto)
        client = bucket.clients[0]
        client.put("warm", body[:MIB])
        bucket.origin.put("cold", body)
        client.head_object(Key="cold")
        with ThreadPoolExecutor() as pool, stalled(moto):
            cold = pool.submit(client.get, "cold")
            wait_until(lambda: any(request.startswith("GET") for request in moto.seen))
            assert client.get("warm") == body[:MIB]
        assert cold.result() == body and moto.sent_bytes == len(body)


@pytest.mark.deep
def test_many_uploads_of_one_client_wait_for_the_origin_at_once(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)

    def arrived() -> int:  # The origin also gets the background requests of other tests' buckets.
        return sum(request.startswith(f"PUT /{bucket.origin.bucket}/") for request in moto.seen)

    with ThreadPoolExecutor(16) as pool, stalled(moto):
        puts = [pool.submit(nodes.request, f"PUT /{bucket.name}/{number}", bytes(4 * MIB)) for number in range(16)]
        wait_until(lambda: arrived() >= 16 or any(put.done() for put in puts))
    assert [put.result().status for put in puts] == [200] * 16
