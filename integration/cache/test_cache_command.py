"""`amberio cache`: one command in front of a bucket in moto."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import boto3.session
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from impl.keys.master import SEALED
from integration.support.attached import ORIGIN_SECRET, BucketClient, refusal
from integration.support.clients import installed
from integration.support.cluster import PROGRAM, server, wait_until
from integration.support.moto_server import Moto
from integration.support.names import unique_name
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.gate


@pytest.fixture
def cloud(moto: Moto, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> BucketClient:
    """Return a bucket in moto with one object, and set the AWS environment variables that give access to it."""
    for name, value in {
        "AWS_ACCESS_KEY_ID": "CLOUD",
        "AWS_SECRET_ACCESS_KEY": ORIGIN_SECRET,
        "AWS_ENDPOINT_URL": moto.url,
        "AWS_CONFIG_FILE": str(tmp_path / "config"),
        "AWS_EC2_METADATA_DISABLED": "true",
    }.items():
        monkeypatch.setenv(name, value)
    bucket = BucketClient(moto.client, unique_name("photos-"))
    bucket.create_bucket()
    bucket.put("2026/cat.jpg", b"cat", ACL="public-read")
    return bucket


def command(directory: Path, line: str) -> list[str]:
    is_first_start_of_one = not (directory / "data").exists() and "--nodes" not in line
    port = ["--port", str(free_ports(1)[0])] if is_first_start_of_one else []
    return ["cache", *line.split(), "--data", str(directory / "data"), *port]


@contextmanager
def cache(directory: Path, cloud: BucketClient, options: str = "") -> Iterator[tuple[BucketClient, str]]:
    """Run `amberio cache`, and yield a client that uses the printed key, and the command's output."""
    with server(directory / "output", *command(directory, f"s3://{cloud.bucket} {options}")) as started:
        started.wait_until_printed("amberio origin status")
        shell = dict(re.findall(r"AWS_(\w+)=(\S+)", started.printed))
        session = boto3.session.Session(shell["ACCESS_KEY_ID"], shell["SECRET_ACCESS_KEY"])
        once = Config(region_name=shell["DEFAULT_REGION"], retries={"total_max_attempts": 1})
        s3 = session.client("s3", endpoint_url=shell["ENDPOINT_URL"], config=once)
        yield BucketClient(s3, cloud.bucket), started.printed
        assert started.interrupt() == 0 and "Traceback" not in started.printed


def mistake(directory: Path, line: str) -> str:
    """Run an `amberio cache` that must fail, and return its one error line, ignoring progress and log warnings."""
    had_data = (directory / "data").exists()
    ended = subprocess.run([*PROGRAM, *command(directory, line)], capture_output=True, text=True, timeout=120)
    lines = [line for line in ended.stderr.splitlines() if not re.search(r"\(\d+ s\)$|Z \[warning", line)]
    assert (ended.returncode, ended.stdout, len(lines)) == (2, "", 1), ended.stderr
    assert (directory / "data").exists() == had_data
    return lines[0]


@pytest.mark.deep
def test_a_restart_in_an_outage_keeps_the_cache_and_applies_new_options(
    cloud: BucketClient, moto: Moto, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (token := tmp_path / "token").write_text("t" * 32)
    with cache(tmp_path, cloud, f"--size 100M --download-limit 8M --event-token-file {token}") as (client, printed):
        assert "up to 100.0 MiB" in printed and client.get("2026/cat.jpg") == b"cat"
        assert "nearly fill" not in printed
        client.put("dog.jpg", b"dog")
        assert cloud.get("dog.jpg") == b"dog"
    assert not any(ORIGIN_SECRET.encode() in file.read_bytes() for file in tmp_path.rglob("*") if file.is_file())
    moto.trouble, former_client = lambda _: "cut", client
    with cache(tmp_path, cloud, "--size 1G --serve-stale --read-only --ttl 1s") as (client, printed):
        assert "up to 1.0 GiB" in printed and re.search("TTL 1s, stale reads in outages, .*8.0 MiB/s down", printed)
        assert (client.get("2026/cat.jpg"), former_client.get("dog.jpg")) == (b"cat", b"dog")
        assert refusal(client.put, "new")[0] == 403
    assert "give another --data" in mistake(tmp_path, f"s3://{cloud.bucket} --mode write_back")
    monkeypatch.setenv("AWS_ENDPOINT_URL", client.s3.meta.endpoint_url)
    assert "the cache's own" in mistake(tmp_path, f"s3://{cloud.bucket}")


def test_the_printed_key_reaches_only_the_objects_of_the_bucket(cloud: BucketClient, tmp_path: Path) -> None:
    with cache(tmp_path, cloud) as (client, printed):
        client.put("dog.jpg", b"dog", ACL="private", Tagging="kind=dog")
        assert client.list_objects_v2()["KeyCount"] == 2
        client.delete_object(Key="dog.jpg")
        for forbidden in (BucketClient(client.s3, "mine").create_bucket, client.delete_bucket_policy):
            assert refusal(forbidden)[0] == 403
        with pytest.raises(ClientError) as denied:
            client.put_bucket_acl(ACL="public-read")
        assert not SEALED.search(str(denied.value.response)), "a denial shows no fingerprint of the master key"
        lines = [line for line in re.findall("^  (.*)$", printed, re.MULTILINE) if not line.startswith("aws ")]
        script = "\n".join([*lines, f"amberio origin attach mine s3://{cloud.bucket}"])
        pasted = subprocess.run(["bash", "-ec", script], capture_output=True, text=True)
        assert cloud.bucket in pasted.stdout and "admin:AttachOrigin" in pasted.stderr, pasted
    assert [file.stat().st_mode & 0o777 for file in tmp_path.glob("data/admin.env")] == [0o600]


def test_write_back_goes_on_after_a_restart_in_an_outage_and_never_moves_by_accident(
    cloud: BucketClient, moto: Moto, tmp_path: Path
) -> None:
    with cache(tmp_path, cloud, "--mode write_back --allow-unsafe") as (client, _):
        assert client.get("2026/cat.jpg") == b"cat"
    assert "is attached to" in mistake(tmp_path, f"s3://{cloud.bucket}/other")
    moto.trouble = lambda _: "cut"
    with cache(tmp_path, cloud) as (client, _):
        client.put("dog.jpg", b"dog")
        assert client.get("2026/cat.jpg") == b"cat"
        moto.reset()
        wait_until(lambda: cloud.get("dog.jpg") == b"dog")


@pytest.mark.deep
def test_a_mistake_is_one_line_and_does_not_hinder_the_next_start(
    cloud: BucketClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "use s3://BUCKET" in mistake(tmp_path, "photos")
    assert "(typo) could not be found" in mistake(tmp_path, "s3://photos --profile typo")
    assert "as in 100G" in mistake(tmp_path, "s3://photos --size 100")
    assert "NoSuchBucket" in mistake(tmp_path, "s3://missing")
    assert "cannot be reached" in mistake(tmp_path, "s3://photos --endpoint-url http://127.0.0.1:1")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    assert "no AWS credentials" in mistake(tmp_path, f"s3://{cloud.bucket}")
    with cache(tmp_path, cloud, "--no-sign-request --size 900P") as (client, printed):
        assert "nearly fill that disk" in printed
        assert "read-only" in printed and client.get("2026/cat.jpg") == b"cat"


@pytest.mark.deep
def test_three_nodes_use_a_profile_and_what_is_printed_works_when_pasted(
    cloud: BucketClient, moto: Moto, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "config").write_text(
        f"[profile edge]\naws_access_key_id=EDGE\naws_secret_access_key=secret\nendpoint_url={moto.url}\n"
    )
    monkeypatch.delenv("AWS_ENDPOINT_URL")
    moto.trouble = lambda request: None if "=EDGE/" in request["HTTP_AUTHORIZATION"] else "refuse"
    with cache(tmp_path, cloud, "--nodes 3 --size 3G --profile edge") as (_, printed):
        shell = os.environ | {
            "PATH": f"{installed('tools') / 'tools/bin'}:{os.defpath}",
            "AWS_SESSION_TOKEN": "the origin's",
        }
        script = "\n".join(re.findall("^  (.*)$", printed, re.MULTILINE))
        shown = subprocess.check_output(["bash", "-ec", script], env=shell, text=True)
        assert "PRE 2026/" in shown and shown.count("of 1.0 GiB") == 3
