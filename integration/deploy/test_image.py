"""The image for users can do all that the manual says of a server, without root."""

import json
import subprocess
from collections.abc import Iterator
from importlib.metadata import version
from typing import Any

import pyarrow as pa
import pytest
from pyiceberg.catalog import load_catalog

from integration.admin.spans import span_collector
from integration.deploy.containers import IMAGE_USER, Containers
from integration.support import presets
from integration.support.cluster import running, wait_until
from integration.support.grpc_client import Client, channel_to

pytestmark = pytest.mark.containers

KEY, SECRET = "AKIAROOT", "AKIAROOT-secret"


@pytest.fixture(scope="module")
def collector() -> Iterator[tuple[str, list[Any]]]:
    with span_collector() as started:
        yield started


@pytest.fixture(scope="module")
def node(collector: tuple[str, list[Any]], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Containers]:
    preset = presets.ADMINISTERED.plus(
        s3={"simple_keys": True},
        grpc={"enabled": True},
        opentelemetry={"endpoint": collector[0]},
        trace={"enabled": True, "directory": "/disk/traces", "verify_every_s": 1800, "share": 1},
    )
    with running(Containers(tmp_path_factory.mktemp("image"), 1, preset=preset)) as started:
        started.client(key=KEY).create_bucket(Bucket="lake")
        yield started


def inside(node: Containers, *command: str) -> str:
    variables = {"AMBERIO_ENDPOINT": node.url(), "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
    options = [f"--env={name}={value}" for name, value in variables.items()]
    done = subprocess.run(
        ["docker", "exec", *options, node.label.name("n1"), *command], capture_output=True, text=True, timeout=300
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def inspected(node: Containers) -> Any:
    return json.loads(subprocess.check_output(["docker", "inspect", node.label.name("n1")], timeout=60))[0]


def test_it_has_our_commands_and_states_its_version(node: Containers) -> None:
    for command in ("amberio", "checker"):
        assert inside(node, command, "--version") == f"{command} {version('amberio')}\n"
    assert inspected(node)["Config"]["Labels"]["org.opencontainers.image.version"] == version("amberio")


def test_the_node_is_not_root_and_cannot_change_its_program(node: Containers) -> None:
    assert inside(node, "stat", "--format=%u", "/proc/1") == f"{IMAGE_USER}\n"
    assert inside(node, "find", "/opt/amberio", "/usr/local/bin", "-writable") == ""


def test_it_has_no_zfec(node: Containers) -> None:
    assert inside(node, "find", "/opt/amberio/packages", "-maxdepth", "1", "-iname", "zfec*") == ""


def test_it_serves_iceberg_tables(node: Containers) -> None:
    catalog = load_catalog("lake", uri=f"{node.url()}/iceberg", warehouse="lake", credential=f"{KEY}:{SECRET}")
    rows = pa.table({"id": [1, 2]})
    catalog.create_namespace("sales")
    catalog.create_table("sales.orders", rows.schema).append(rows)
    assert catalog.load_table("sales.orders").scan().to_arrow() == rows


def test_it_runs_sql_over_an_object(node: Containers) -> None:
    s3, named = node.client(key=KEY), {"Bucket": "lake", "Key": "rows.csv"}
    s3.put_object(**named, Body=b"a,1\nb,2\n")
    query = {"Expression": "SELECT _1 FROM S3Object WHERE _2 = '2'", "ExpressionType": "SQL"}
    found = s3.select_object_content(**named, **query, InputSerialization={"CSV": {}}, OutputSerialization={"CSV": {}})
    assert [event["Records"]["Payload"] for event in found["Payload"] if "Records" in event] == [b"b\n"]


def test_it_serves_grpc(node: Containers) -> None:
    with channel_to(node.ports["n1"]) as channel:
        Client(channel, {"x-access-key": KEY, "x-secret-key": SECRET}).call("PutObject", "lake/grpc", data=b"body")
    assert node.request("GET /lake/grpc").body == b"body"


def test_it_verifies_itself_with_tlc(node: Containers) -> None:
    inside(node, "sh", "-c", "amberio verify; true")  # the first pass may only set the starting point
    node.request("PUT /lake/verified", b"body")
    verdict = json.loads(inside(node, "amberio", "verify", "--json"))
    assert verdict["status"] == "accepted" and verdict["events"]


def test_it_sends_spans(node: Containers, collector: tuple[str, list[Any]]) -> None:
    wait_until(lambda: collector[1])


def test_docker_finds_it_healthy(node: Containers) -> None:
    wait_until(lambda: inspected(node)["State"]["Health"]["Status"] == "healthy", every_s=0.5)
