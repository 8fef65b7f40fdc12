"""The native API honours or refuses each query argument, and lets a client number the versions of a path.

The node double reads every stored part as zeros, so the bodies of versions differ by their lengths here.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.api.http.exchange import Request, respond_to
from impl.api.http.routes import RouteTable
from impl.api.native.inputs import BLOBS, PREFIX
from impl.api.tests.both_apis import KEYS, ROOT, BothApis
from impl.api.tests.double import NodeDouble
from impl.base.model import vacant
from impl.server.tests.rig import services_over

NOTES = BLOBS + "notes"
OPERATIONS = [
    (method, route.pattern.replace(".*", "notes").replace("[^/]+", "the-bucket"))
    for route in services_over(NodeDouble()).routes()
    for method in route.operations
    if route.pattern.startswith(PREFIX)
]


def run(steps: Callable[[BothApis], Awaitable[None]]) -> None:
    async def main() -> None:
        await steps(BothApis())

    asyncio.run(main())


async def document(apis: BothApis, method: str, path: str, query: str, body: bytes = b"") -> Any:
    return json.loads((await apis.reply(ROOT, method, path, query, body)).body)


@pytest.mark.parametrize(("method", "path"), OPERATIONS)
@pytest.mark.parametrize("query", ["colour=red", "Version=1", "x-amz-acl=private", "=1"])
def test_every_operation_refuses_an_unknown_argument(method: str, path: str, query: str) -> None:
    async def steps(apis: BothApis) -> None:
        error = (await document(apis, method, path, query))["error"]
        assert error["code"] == "InvalidArgument"
        assert f"does not accept the argument {query.partition('=')[0]!r}" in error["message"]
        assert not apis.node.heads

    run(steps)


@pytest.mark.parametrize(
    ("method", "path", "query"),
    [
        ("GET", NOTES, "versioned=true"),
        ("PUT", NOTES, "start=1"),
        ("GET", PREFIX + "/blobs", "version=1"),
        ("GET", PREFIX + "/blobs", "include_deleted=true&include_tombstoned=false"),
        ("GET", PREFIX + "/slots/resolve", "path=a&p%61th=b"),
        *(("PUT", NOTES, f"version={text}") for text in ("", "0", "01", "null", "1.0000000000000000")),
        ("PUT", NOTES, "version=1&versioned=false"),
    ],
)
def test_misplaced_repeated_and_malformed_arguments_are_refused(method: str, path: str, query: str) -> None:
    async def steps(apis: BothApis) -> None:
        assert await apis.request(ROOT, method, path, query) == 400
        assert not apis.node.heads

    run(steps)


@pytest.mark.parametrize("name", ["include_deleted", "include_tombstoned"])
def test_deleted_paths_are_listed_on_request_to_those_who_may_list_versions(name: str) -> None:
    async def steps(apis: BothApis) -> None:
        allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::the-bucket"}
        assert await apis.request("alice", "PUT", "/the-bucket") == 200
        assert await apis.request("alice", "DELETE", "/the-bucket", "publicAccessBlock") == 204
        assert await apis.request("alice", "PUT", "/the-bucket", "policy", json.dumps({"Statement": [allow]}).encode())
        assert await apis.request("alice", "PUT", "/the-bucket/k") == 200
        assert await apis.request("alice", "DELETE", "/the-bucket/k") == 204
        for value, paths, status in (("true", ["the-bucket/k"], 403), ("false", [], 200)):
            query = f"prefix=the-bucket/&{name}={value}"
            assert [item["path"] for item in (await document(apis, "GET", PREFIX + "/blobs", query))["items"]] == paths
            assert await apis.request("bob", "GET", PREFIX + "/blobs", query) == status

    run(steps)


@pytest.mark.parametrize("collected_generation", [0, 40])
def test_a_numbered_version_is_read_and_deleted_by_its_number(collected_generation: int) -> None:
    async def steps(apis: BothApis) -> None:
        if floor := vacant(collected_generation):
            apis.node.heads["notes"] = floor
        for number in "12":
            put = await document(apis, "PUT", NOTES, f"version={number}", bytes(int(number)))
            assert (put["version"], put["chunks_stored"], len(put["blob_id"])) == (number, 1, 26)
        first = await apis.reply(ROOT, "GET", NOTES, "version=1")
        assert (first.body, first.headers["x-amberio-version"]) == (bytes(1), "1")
        deleted = await document(apis, "DELETE", NOTES, "version=1")
        assert (deleted["deleted"], deleted["tombstoned"], deleted["version"]) == (True, True, "1")
        assert await apis.request(ROOT, "GET", NOTES, "version=1") == 404
        assert "deleted" not in await document(apis, "DELETE", NOTES, "version=1")
        assert (await document(apis, "PUT", NOTES, "version=3", bytes(3)))["version"] == "3"
        assert (await apis.reply(ROOT, "GET", NOTES, "version=2")).body == bytes(2)
        assert (await apis.reply(ROOT, "GET", NOTES)).body == bytes(3)

    run(steps)


@settings(deadline=None, max_examples=60)
@given(st.lists(st.tuples(st.sampled_from(["number", "number", "add", "delete"]), st.integers(1, 6)), max_size=12))
def test_an_id_names_one_body_however_numbered_and_other_versions_are_mixed(requests: list[tuple[str, int]]) -> None:
    async def steps(apis: BothApis) -> None:
        bodies: dict[int, bytes] = {}
        for index, (kind, number) in enumerate(requests):
            body, highest = bytes(index + 1), max(bodies, default=0)
            if kind == "delete":
                await apis.request(ROOT, "DELETE", NOTES, f"version={number}")
                bodies.pop(number, None)
                continue
            put = await document(apis, "PUT", NOTES, "versioned=true" if kind == "add" else f"version={number}", body)
            if "error" in put:
                assert kind == "number" and number != highest + 1
                assert put["error"]["message"].endswith(f"is {highest + 1}, not {number}")
            else:
                assert int(put["version"]) > highest
                bodies[int(put["version"])] = body
        for number in range(1, len(requests) + 2):
            got = await apis.reply(ROOT, "GET", NOTES, f"version={number}")
            assert (got.body if got.status == 200 else None) == bodies.get(number)

    run(steps)


@pytest.mark.parametrize("queries", [("version=1",), ("version=1", ""), ("", "versioned=true")])
def test_a_delete_without_a_version_hides_all_versions_and_keeps_the_numbered_ones(queries: tuple[str, ...]) -> None:
    async def steps(apis: BothApis) -> None:
        written = [await document(apis, "PUT", NOTES, query, b"body") for query in queries]
        assert await apis.request(ROOT, "DELETE", NOTES) == 200
        assert await apis.request(ROOT, "GET", NOTES) == 410
        (kept,) = (each["version"] for each, query in zip(written, queries, strict=True) if query)
        assert await apis.request(ROOT, "GET", NOTES, f"version={kept}") == 200

    run(steps)


def test_of_concurrent_writes_of_one_number_only_one_succeeds() -> None:
    async def steps(apis: BothApis) -> None:
        writes = (apis.request(ROOT, "PUT", NOTES, "version=1", b"%d" % writer) for writer in range(3))
        assert sorted(await asyncio.gather(*writes)) == [201, 409, 409]

    run(steps)


@pytest.mark.parametrize(("method", "statuses"), [("PUT", [201, 200]), ("DELETE", [200, 200])])
def test_a_retried_write_of_a_numbered_version_is_replayed(method: str, statuses: list[int]) -> None:
    async def steps(apis: BothApis) -> None:
        for earlier in ("PUT", "DELETE") if method == "PUT" else ("PUT", "DELETE", "PUT"):
            await apis.request(ROOT, earlier, NOTES, "version=1")
        replies = [await apis.reply(ROOT, method, NOTES, "version=1", write_id="w") for _ in statuses]
        assert [reply.status for reply in replies] == statuses
        assert json.loads(replies[1].body) == json.loads(replies[0].body) | {"idempotent_replay": True}

    run(steps)


def test_a_number_is_refused_in_a_bucket_and_with_a_condition() -> None:
    async def steps(apis: BothApis) -> None:
        assert await apis.request("alice", "PUT", "/the-bucket") == 200
        assert await apis.request(ROOT, "PUT", BLOBS + "the-bucket/k", "version=1") == 400
        assert await apis.request(ROOT, "PUT", NOTES, "version=1", headers={"If-Match": "*"}) == 400
        assert not {"the-bucket/k", "notes"} & apis.node.heads.keys()

    run(steps)


@pytest.mark.parametrize(
    ("has_keys", "source_ip", "url", "status"),
    [
        (False, "127.0.0.1", "/nodes", 200),
        (False, "192.0.2.1", "/nodes", 403),
        (False, "", "/nodes", 403),
        (True, "127.0.0.1", "/nodes", 403),
        (False, "127.0.0.1", "/blobs", 403),
    ],
)
def test_only_a_node_without_keys_shows_local_clients_the_nodes(
    has_keys: bool, source_ip: str, url: str, status: int
) -> None:
    async def respond() -> int:
        request = Request("GET", PREFIX + url, "", {b"host": b"node"}, "r1")
        request.source_ip = source_ip
        routes = RouteTable(services_over(NodeDouble(), KEYS if has_keys else None).routes())
        return (await respond_to(request, routes.find(request))).status

    assert asyncio.run(respond()) == status
