"""Smoke tests of the features that a container image or a sandbox is most likely to break.

Each feature needs an optional Python package, a subprocess or Java.
"""

import pyarrow as pa
from pyiceberg.catalog import load_catalog

from integration.support import presets
from integration.support.cluster import Nodes
from integration.support.grpc_client import Client, channel_to

KEY, SECRET = "AKIAROOT", "AKIAROOT-secret"
PRESET = presets.ADMINISTERED.plus(
    s3={"simple_keys": True}, grpc={"enabled": True}, trace={"enabled": True, "verify_every_s": 1800, "share": 1}
)


def serves_iceberg_tables(node: Nodes) -> None:
    catalog = load_catalog("lake", uri=f"{node.url()}/iceberg", warehouse="lake", credential=f"{KEY}:{SECRET}")
    rows = pa.table({"id": [1, 2]})
    catalog.create_namespace("sales")
    catalog.create_table("sales.orders", rows.schema).append(rows)
    assert catalog.load_table("sales.orders").scan().to_arrow() == rows


def runs_sql_over_an_object(node: Nodes) -> None:
    s3, named = node.client(key=KEY), {"Bucket": "lake", "Key": "rows.csv"}
    s3.put_object(**named, Body=b"a,1\nb,2\n")
    query = {"Expression": "SELECT _1 FROM S3Object WHERE _2 = '2'", "ExpressionType": "SQL"}
    found = s3.select_object_content(**named, **query, InputSerialization={"CSV": {}}, OutputSerialization={"CSV": {}})
    assert [event["Records"]["Payload"] for event in found["Payload"] if "Records" in event] == [b"b\n"]


def serves_grpc(node: Nodes) -> None:
    with channel_to(node.ports["n1"]) as channel:
        Client(channel, {"x-access-key": KEY, "x-secret-key": SECRET}).call("PutObject", "lake/grpc", data=b"body")
    assert node.request("GET /lake/grpc").body == b"body"


def verifies_itself_with_tlc(node: Nodes) -> None:
    node.request("PUT /lake/verified", b"body")
    verdict = node.json("verify")
    assert verdict["status"] == "accepted" and verdict["events"]


FEATURES = (verifies_itself_with_tlc, serves_iceberg_tables, runs_sql_over_an_object, serves_grpc)
"""The smoke tests, each of which needs a node with `PRESET`, a trace directory and the bucket `lake`."""
