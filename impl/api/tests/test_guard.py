"""The native API grants accounts the same access to objects as S3 does, whatever the bucket's policy."""

import asyncio
import json
from itertools import pairwise
from typing import Any, Literal

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.access.policy import AccessRequest, Decision, Policy
from impl.api.http.body import BodyStream
from impl.api.http.exchange import Request, respond_to
from impl.api.monitoring.metrics import metrics_route
from impl.api.native.inputs import BLOBS, PREFIX
from impl.api.tests.both_apis import ACCOUNTS, KEYS, BothApis
from impl.api.tests.double import NodeDouble
from impl.config.apis import NativeSettings
from impl.config.monitoring import MonitoringSettings
from impl.server.tests.rig import services_over
from impl.services.rules import bucket as registers

CASES = (("GET", "s3:GetObject"), ("HEAD", "s3:GetObject"), ("PUT", "s3:PutObject"), ("DELETE", "s3:DeleteObject"))

statements = st.fixed_dictionaries(
    {
        "Effect": st.sampled_from(["Allow", "Deny"]),
        "Principal": st.sampled_from(["*", {"AWS": "bob"}, {"AWS": ["alice", "AKIAcarol"]}]),
        "Action": st.sampled_from(["s3:*", "s3:Get*", "s3:PutObject", ["s3:DeleteObject", "s3:GetObject"]]),
        "Resource": st.sampled_from(["arn:aws:s3:::the-bucket/*", "arn:aws:s3:::the-bucket/a*"]),
    },
    optional={"Condition": st.sampled_from([
        {"Bool": {"aws:SecureTransport": "true"}}, {"StringEquals": {"aws:username": "bob"}},
        {"StringLike": {"aws:UserAgent": "*7"}},
    ])},
)  # fmt: skip


@settings(deadline=None, max_examples=60)
@given(st.lists(statements, max_size=3), st.sampled_from([*ACCOUNTS, "nobody"]), st.sampled_from(["a/1", "b"]))
def test_both_apis_let_the_same_accounts_do_the_same(policy: list[dict[str, Any]], who: str, key: str) -> None:
    async def compare() -> None:
        apis = BothApis()
        assert await apis.request("alice", "PUT", "/the-bucket") == 200
        assert await apis.request("alice", "PUT", f"/the-bucket/{key}", body=b"x") == 200
        assert await apis.request("alice", "DELETE", "/the-bucket", "publicAccessBlock") == 204
        if policy:
            document = json.dumps({"Statement": policy}).encode()
            assert await apis.request("alice", "PUT", "/the-bucket", "policy", document) == 204
        for method, action in CASES:
            by_s3 = await apis.request(who, method, f"/the-bucket/{key}")
            native = await apis.request(who, method, f"{BLOBS}the-bucket/{key}")
            assert (by_s3 == 403) == (native == 403), (action, by_s3, native)
        by_s3 = await apis.request(who, "GET", "/the-bucket", "prefix=a")
        assert by_s3 == await apis.request(who, "GET", f"{PREFIX}/blobs", "prefix=the-bucket/a")

    asyncio.run(compare())


def test_other_requests_get_their_turn_while_a_policy_is_compared_with_many_keys(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    decided = 0

    def decide(policy: Policy, request: AccessRequest) -> Decision:
        nonlocal decided
        decided += 1
        return decision_of(policy, request)

    async def steps() -> None:
        apis = BothApis()
        assert await apis.request("alice", "PUT", "/the-bucket") == 200
        assert await apis.request("alice", "DELETE", "/the-bucket", "publicAccessBlock") == 204
        some = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::the-bucket/other"}
        document = json.dumps({"Statement": some}).encode()
        assert await apis.request("alice", "PUT", "/the-bucket", "policy", document) == 204
        keys = "".join(f"<Object><Key>{number}</Key></Object>" for number in range(100))
        batch = f"<Delete>{keys}</Delete>".encode()
        deleting = asyncio.create_task(apis.reply("nobody", "POST", "/the-bucket", "delete", batch))
        seen = [decided]
        while not deleting.done():
            await asyncio.sleep(0)
            seen.append(decided)
        assert deleting.result().body.count(b"AccessDenied") == 100
        assert seen[-1] - seen[0] >= 100
        assert max(after - before for before, after in pairwise(seen)) <= 2

    decision_of = Policy.decide
    monkeypatch.setattr(Policy, "decide", decide)
    asyncio.run(steps())


def test_a_slow_write_does_not_land_in_a_recreated_bucket() -> None:
    """A slow write must not land in another account's bucket that later gets the same name."""

    async def steps() -> None:
        apis = BothApis()
        assert await apis.request("alice", "PUT", "/the-bucket") == 200
        body = BodyStream(200_000, 2**40, lambda _: None)
        writing = asyncio.create_task(apis.request("alice", "PUT", f"{BLOBS}the-bucket/k", body=body))
        body.feed(bytes(100_000))
        while not any(call.startswith("put the-bucket") for call in apis.node.calls):  # noqa: ASYNC110 - it has no event
            await asyncio.sleep(0)
        assert await apis.request("alice", "DELETE", "/the-bucket") == 204
        assert await apis.request("bob", "PUT", "/the-bucket") == 200
        body.feed(bytes(100_000))
        body.feed_end()
        assert await writing == 404
        assert await apis.request("bob", "GET", "/the-bucket/k") == 404

    asyncio.run(steps())


def test_a_bucket_that_older_versions_gave_to_a_key_belongs_to_its_account() -> None:
    async def steps() -> None:
        apis = BothApis()
        assert await apis.request("alice", "PUT", "/the-bucket") == 200
        path = registers.path_of("the-bucket")
        made = apis.node.heads[path]
        by_key = tuple((name, "AKIAalice" if name == "owner" else value) for name, value in made.attributes)
        apis.node.heads[path] = msgspec.structs.replace(made, attributes=by_key)
        for who, status in (("alice", 200), ("bob", 403)):
            assert await apis.request(who, "GET", "/the-bucket") == status
            assert await apis.request(who, "GET", f"{PREFIX}/blobs", "prefix=the-bucket/") == status

    asyncio.run(steps())


def test_a_write_id_belongs_to_the_account_that_sends_it() -> None:
    async def steps() -> None:
        apis = BothApis()
        assert await apis.request("alice", "PUT", "/the-bucket") == 200
        assert await apis.request("alice", "DELETE", "/the-bucket", "publicAccessBlock") == 204
        everybody = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::the-bucket/*"}
        document = json.dumps({"Statement": everybody}).encode()
        assert await apis.request("alice", "PUT", "/the-bucket", "policy", document) == 204
        path = f"{BLOBS}the-bucket/k"
        assert await apis.request("alice", "PUT", path, body=b"same", write_id="1") == 201
        assert await apis.request("carol", "PUT", path, body=b"other", write_id="1") == 201
        assert await apis.request("bob", "PUT", path, body=b"same", write_id="1") == 201
        assert await apis.request("alice", "PUT", path, body=b"same", write_id="1") == 200
        assert apis.node.heads["the-bucket/k"].generation == 3

    asyncio.run(steps())


@pytest.mark.parametrize("opened", [(), ("healthz",), ("healthz", "metrics")])
def test_access_to_monitoring_depends_on_its_own_setting_and_not_on_that_of_the_native_api(
    opened: tuple[Literal["healthz", "metrics"], ...],
) -> None:
    for native in (NativeSettings(), NativeSettings(anonymous=True)):
        services = services_over(NodeDouble(), KEYS, native=native, monitoring=MonitoringSettings(opened))
        routes = services.routes([metrics_route(())])
        for name, path in (("healthz", f"{PREFIX}/healthz"), ("metrics", "/_metrics")):
            (operation,) = (route.operations["GET"] for route in routes if route.pattern == path)
            response = asyncio.run(respond_to(Request("GET", path, "", {}, "r"), operation))
            assert response.status == (200 if name in opened else 403)
