"""S3 over TLS: boto3 with its own certificate authority, on a node that also serves clients without TLS."""

import os
import re
import resource
import select
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import botocore.config
import botocore.exceptions
import pytest
import urllib3
from boto3.s3.transfer import TransferConfig

from impl.access.tests.policies import S3, allow, document
from impl.api.http.accepting import ACCEPT_BATCH
from impl.base.errors import ConfigError
from impl.config.tls import TlsSettings, client_context, server_context, shake_hands
from integration.support.cluster import wait_until
from integration.support.s3_fixtures import LARGE
from integration.support.tls import CLIENTS_MAX, TlsNodes, certificate
from integration.support.tls import nodes as nodes

pytestmark = pytest.mark.gate

CLOSING_TURNS = 6  # of the event loop, in which it takes over a displaced connection, sees its end, and closes it


@pytest.fixture
def s3(nodes: TlsNodes) -> Any:
    return nodes.by_tls(nodes.files["certificate_file"])


@pytest.mark.deep
def test_an_object_written_over_tls_is_readable_with_and_without_tls(nodes: TlsNodes, s3: Any) -> None:
    for key, body in (("small", b"body"), ("large", LARGE)):
        s3.put_object(Bucket="bucket", Key=key, Body=body)
        assert s3.get_object(Bucket="bucket", Key=key)["Body"].read() == body
        assert nodes.client().get_object(Bucket="bucket", Key=key)["Body"].read() == body


@pytest.mark.deep
def test_the_transfer_manager_works_by_tls(s3: Any, tmp_path: Path) -> None:
    file, back = tmp_path / "file", tmp_path / "back"
    file.write_bytes(LARGE * 2)
    config = TransferConfig(multipart_threshold=1, multipart_chunksize=5 * 1024 * 1024, max_concurrency=4)
    s3.upload_file(str(file), "bucket", "in parts", Config=config)
    s3.download_file("bucket", "in parts", str(back), Config=config)
    assert back.read_bytes() == LARGE * 2


def test_the_location_of_a_completed_upload_is_at_the_requested_address(s3: Any) -> None:
    named = {"Bucket": "bucket", "Key": "located"}
    named["UploadId"] = s3.create_multipart_upload(**named)["UploadId"]
    etag = s3.upload_part(**named, PartNumber=1, Body=b"x")["ETag"]
    done = s3.complete_multipart_upload(**named, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert done["Location"].startswith("https://127.0.0.1:")


def test_a_presigned_url_is_read_by_tls(nodes: TlsNodes, s3: Any) -> None:
    s3.put_object(Bucket="bucket", Key="presigned", Body=b"by url")
    url = s3.generate_presigned_url("get_object", Params={"Bucket": "bucket", "Key": "presigned"})
    trusting = ssl.create_default_context(cafile=nodes.files["certificate_file"])
    assert url.startswith("https://")
    assert urllib.request.urlopen(url, context=trusting).read() == b"by url"


def test_a_policy_sees_the_version_of_tls(nodes: TlsNodes, s3: Any) -> None:
    s3.create_bucket(Bucket="modern")
    modern = {"NumericGreaterThan": {"s3:TlsVersion": 1.2}}
    policy = document(allow("s3:ListBucket", f"{S3}modern", Principal="*", Condition=modern))
    s3.delete_public_access_block(Bucket="modern")
    s3.put_bucket_policy(Bucket="modern", Policy=policy)
    for version, status in ((ssl.TLSVersion.TLSv1_2, 403), (ssl.TLSVersion.TLSv1_3, 200)):
        with urllib3.PoolManager(ca_certs=nodes.files["certificate_file"], ssl_maximum_version=version) as pool:
            assert pool.request("GET", f"{s3.meta.endpoint_url}/modern").status == status


def test_a_client_that_does_not_trust_the_certificate_cannot_connect(nodes: TlsNodes, tmp_path: Path) -> None:
    other = certificate(tmp_path, "other")
    with pytest.raises(botocore.exceptions.SSLError):
        nodes.by_tls(other["certificate_file"]).list_buckets()


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion:DeprecationWarning")
def test_tls_below_1_2_is_refused(nodes: TlsNodes) -> None:
    context = ssl.create_default_context(cafile=nodes.files["certificate_file"])
    context.minimum_version = ssl.TLSVersion.TLSv1
    context.maximum_version = ssl.TLSVersion.TLSv1_1
    context.set_ciphers("ALL:@SECLEVEL=0")
    with (
        socket.create_connection(("127.0.0.1", nodes.tls_port), timeout=10) as plain,
        pytest.raises(ssl.SSLError),
        context.wrap_socket(plain, server_hostname="127.0.0.1"),
    ):
        pass


def test_an_error_with_an_unread_body_reaches_a_tls_client(nodes: TlsNodes) -> None:
    context = ssl.create_default_context(cafile=nodes.files["certificate_file"])
    with (
        socket.create_connection(("127.0.0.1", nodes.tls_port), timeout=10) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as client,
    ):
        client.sendall(b"PUT /bucket/k HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\n" + bytes(1000))
        response = client.recv(65536)
        assert response.startswith(b"HTTP/1.1 403 ") and b"Connection: close" in response
    assert "Traceback" not in nodes.log("n1")


@pytest.mark.deep
def test_a_tls_client_that_does_not_read_is_cut_off(nodes: TlsNodes, s3: Any) -> None:
    s3.put_object(Bucket="bucket", Key="unread", Body=LARGE * 4)
    url = s3.generate_presigned_url("get_object", Params={"Bucket": "bucket", "Key": "unread"})
    host, _, target = url.removeprefix("https://").partition("/")
    context = ssl.create_default_context(cafile=nodes.files["certificate_file"])
    s3.close()
    received = 0
    with (
        socket.create_connection(("127.0.0.1", nodes.tls_port), timeout=30) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as client,
    ):
        client.sendall(f"GET /{target} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
        assert client.recv(12) == b"HTTP/1.1 200"
        while _connections(nodes) > 1:
            pass  # the request for metrics is the only connection left
        try:
            while piece := client.recv(65536):
                received += len(piece)
        except (ConnectionResetError, ssl.SSLError):
            pass
    assert received < 4 * len(LARGE)


def _connections(nodes: TlsNodes) -> int:
    found = re.search(rb"^amberio_http_connections (\d+)", nodes.scrape(), re.MULTILINE)
    assert found is not None
    return int(found[1])


@pytest.mark.parametrize("server_name", ["s3.example.org", None])
def test_a_renewed_certificate_is_shown_after_sighup_and_a_wrong_one_is_not(
    nodes: TlsNodes, tmp_path: Path, server_name: str | None
) -> None:
    def shown() -> str:
        trusting = ssl.create_default_context()
        trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
        with (
            socket.create_connection(("127.0.0.1", nodes.tls_port), timeout=10) as plain,
            trusting.wrap_socket(plain, server_hostname=server_name) as client,
        ):
            return ssl.DER_cert_to_PEM_cert(client.getpeercert(binary_form=True) or b"")

    def install(files: dict[str, str]) -> None:
        for kind, file in files.items():
            shutil.copy(file, nodes.files[kind])
        os.kill(nodes.pid("n1"), signal.SIGHUP)

    renewed = certificate(tmp_path, "renewed")
    install(renewed)
    wait_until(lambda: shown() == Path(renewed["certificate_file"]).read_text())
    refusals = nodes.log("n1").count("reload refused")
    install({"key_file": certificate(tmp_path, "other")["key_file"]})
    wait_until(lambda: nodes.log("n1").count("reload refused") > refusals)
    assert shown() == Path(renewed["certificate_file"]).read_text()
    install(renewed)


def test_the_tls_port_for_clients_refuses_peer_links(nodes: TlsNodes) -> None:
    context = ssl.create_default_context(cafile=nodes.files["certificate_file"])
    with (
        socket.create_connection(("127.0.0.1", nodes.tls_port), timeout=10) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as client,
    ):
        client.sendall(b"GET /internal/v1/rpc HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: amberio\r\n\r\n")
        response = client.recv(65536)
        assert response.startswith(b"HTTP/1.1 400 ") and b"TLS for clients only" in response


def test_without_tls_the_tls_port_answers_nothing(nodes: TlsNodes) -> None:
    with socket.create_connection(("127.0.0.1", nodes.tls_port), timeout=10) as plain:
        plain.sendall(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n")
        assert b"HTTP" not in plain.recv(65536)


@pytest.mark.deep
def test_a_silent_crowd_at_the_tls_port_does_not_use_up_the_nodes_files(nodes: TlsNodes, s3: Any) -> None:
    process = nodes.pid("n1")
    soft, hard = resource.prlimit(process, resource.RLIMIT_NOFILE)
    files = len(list(Path(f"/proc/{process}/fd").iterdir())) + CLIENTS_MAX + CLOSING_TURNS * ACCEPT_BATCH + 20
    resource.prlimit(process, resource.RLIMIT_NOFILE, (files, hard))
    try:
        with ExitStack() as crowd:
            ended, count = select.poll(), files + ACCEPT_BATCH
            for _ in range(count):
                silent = crowd.enter_context(socket.create_connection(("127.0.0.1", nodes.tls_port), timeout=10))
                ended.register(silent, select.POLLIN)
            # While the node still accepts the crowd, that may displace any other new connection.
            wait_until(lambda: len(ended.poll(0)) >= count - CLIENTS_MAX)
            assert "cannot accept connections" not in nodes.log("n1")
            assert nodes.ask("n1", "GET", "/_/api/v1/healthz").status == 200
            for client in (nodes.client(), s3):
                client.put_object(Bucket="bucket", Key="despite the crowd", Body=LARGE)
    finally:
        resource.prlimit(process, resource.RLIMIT_NOFILE, (soft, hard))


def _with(files: dict[str, str], **other: Path) -> dict[str, str]:
    return files | {name: str(file) for name, file in other.items()}


def test_a_certificate_that_cannot_be_used_is_a_clear_error(tmp_path: Path) -> None:
    own, other = certificate(tmp_path, "own"), certificate(tmp_path, "other")
    locked = certificate(tmp_path, "locked", b"password")
    open_key, text = tmp_path / "open.key", tmp_path / "text"
    open_key.write_bytes(Path(own["key_file"]).read_bytes())
    open_key.chmod(0o644)
    text.write_text("this is no certificate")
    broken = tmp_path / "broken.pem"
    broken.write_text("-----BEGIN CERTIFICATE-----\nnonsense\n-----END CERTIFICATE-----\n")
    for files, problem in (
        (_with(own, certificate_file=tmp_path / "none"), "none: cannot be read: No such file"),
        (_with(own, key_file=tmp_path / "none"), "none: cannot be read: No such file"),
        (_with(own, certificate_file=text), "text: a certificate is not in it"),
        (_with(own, certificate_file=broken), "is not valid PEM"),
        (own | {"key_file": other["key_file"]}, "other.key: it is not the key of the first certificate in"),
        (locked, "locked.key: it is encrypted; decrypt it"),
        (_with(own, key_file=open_key), "open.key: others can read it (mode 0644)"),
    ):
        with pytest.raises(ConfigError) as refused:
            server_context(TlsSettings(Path(files["certificate_file"]), Path(files["key_file"])))
        assert problem in str(refused.value)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_certificate_and_a_key_from_windows_are_used(tmp_path: Path, encoding: str) -> None:
    files = [Path(certificate_or_key) for certificate_or_key in certificate(tmp_path, "own").values()]
    for file in files:
        file.write_text(file.read_text(), encoding=encoding, newline="\r\n")
    context = server_context(TlsSettings(*files))
    shake_hands(client_context(files[0]), context, "localhost")
    assert context.expires_at_s


@pytest.mark.deep
def test_a_node_does_not_start_with_the_key_of_another_certificate(tmp_path: Path) -> None:
    files = certificate(tmp_path, "own") | {"key_file": certificate(tmp_path, "other")["key_file"]}
    nodes = TlsNodes(tmp_path / "cluster", 1, files=files)
    command = [sys.executable, "-m", "impl.server", "--config", str(nodes.config("n1")), "--node", "n1"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=30, stdin=subprocess.DEVNULL)
    assert ended.returncode == 2 and "Traceback" not in ended.stderr
    assert "other.key: it is not the key of the first certificate in" in ended.stderr
