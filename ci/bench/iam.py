"""A benchmark of IAM in an account with 10,000 users and 1,000 policies."""

import http.client
import os
import statistics
import tempfile
import time
import timeit
from collections.abc import Callable
from pathlib import Path

import botocore.auth
from botocore.awsrequest import AWSRequest

from impl.access.authorizer import Authorizer
from impl.access.credentials import Identity
from impl.access.policy import parse_identity
from impl.access.policy_conditions import ConnectionProperties, RequestProperties
from impl.access.principal import Principal
from impl.access.tests.policies import S3, Statement, allow, document
from impl.services.rules.bucket import Bucket
from integration.support.cluster import running
from integration.support.iam_cluster import Caller, IamNodes

USERS = int(os.environ.get("BENCH_USERS", "10000"))
ROUNDS = 40
REQUESTS = 50
PLAIN = allow(["s3:GetObject", "s3:PutObject"], f"{S3}bench/*")
CONDITIONAL = allow("s3:*", S3 + "bench/${aws:username}/*", Condition={"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}})


def main() -> None:
    """Print the CPU time of a policy decision, a node's start, an IAM change and an authorized S3 request.

    Decisions are timed in this process, and everything else in a single node.
    """
    for name, statement in (("a prefix", PLAIN), ("a variable and a condition", CONDITIONAL)):
        print(f"a decision among 10 policies, by {name}: {_decision_s(statement) * 1e6:.1f} µs")
    with tempfile.TemporaryDirectory() as directory, running(nodes := IamNodes(Path(directory), 1)):
        owner, empty_s = nodes.operator, _cpu_s(nodes)
        owner.s3.create_bucket(Bucket="bench")
        user = owner.user("ann", PLAIN)
        _fill(owner)
        change_s = _cost_s(nodes, lambda: [owner.query("CreateGroup", GroupName=f"g{at}") for at in range(200)]) / 200
        nodes.stop("n1")
        nodes.start()
        start_s, first_s = _cpu_s(nodes), _cost_s(nodes, lambda: user.arn)
        print(f"{USERS:,} users: start {start_s:.2f} s (none: {empty_s:.2f} s), first request {first_s * 1000:.0f} ms")
        print(f"a change: {change_s * 1000:.1f} ms")
        session = Caller(nodes, user.sts.get_session_token()["Credentials"])
        for method in ("PUT", "GET"):
            _compare(nodes, method, {"the file's root key": owner, "a user": user, "a session": session})


def _fill(owner: Caller) -> None:
    for number in range(USERS // 10):
        policy = document(allow("s3:*", f"{S3}bucket-{number}/*"), CONDITIONAL)
        arn = owner.query("CreatePolicy", PolicyName=f"p{number}", PolicyDocument=policy)["Policy"]["Arn"]
        for name in (f"u{number}-{each}" for each in range(10)):
            assert "User" in owner.query("CreateUser", UserName=name, PermissionsBoundary=arn)


def _compare(nodes: IamNodes, method: str, callers: dict[str, Caller]) -> None:
    """Print the node's CPU time per request for each caller, and its difference from that of the first caller.

    The callers take turns, so that other load on the machine affects them equally.
    """
    senders = [_sender(caller, method) for caller in callers.values()]
    rounds = [[_cost_s(nodes, send) / REQUESTS for send in senders] for _ in range(ROUNDS)]
    for at, name in enumerate(callers):
        cost_s, ratio = (
            statistics.median(each) for each in zip(*((one[at], one[at] / one[0]) for one in rounds), strict=True)
        )
        print(f"{method} of 4 KiB by {name}: {cost_s * 1e6:.0f} µs, {ratio - 1:+.1%}")


def _sender(caller: Caller, method: str) -> Callable[[], None]:
    port, body = caller.nodes.ports["n1"], bytes(4096) if method == "PUT" else b""
    request = AWSRequest(method, f"http://127.0.0.1:{port}/bench/k", data=body)
    botocore.auth.S3SigV4Auth(caller.credentials, "s3", "us-east-1").add_auth(request)
    connection, headers = http.client.HTTPConnection("127.0.0.1", port), dict(request.headers)

    def send() -> None:
        for _ in range(REQUESTS):
            connection.request(method, "/bench/k", body, headers)
            response = connection.getresponse()
            assert (response.status, len(response.read())) == (200, 4096 - len(body))

    return send


def _decision_s(statement: Statement) -> float:
    statements = (*(allow("s3:*", f"{S3}bucket-{number}/*") for number in range(9)), statement)
    policies = tuple(parse_identity(document(one), "policy") for one in statements)
    identity = Identity("AKIA", "ops", issued=Principal("ops", "", frozenset(), {"aws:username": "ann"}, policies))
    bucket, properties = (
        Bucket("bench", 0, "ops", ""),
        RequestProperties(0, None, ConnectionProperties("127.0.0.1", False)),
    )

    def decide() -> None:
        Authorizer(identity, bucket, properties, may_all=False).require("s3:GetObject", "ann/k")

    return statistics.median(timeit.repeat(decide, timer=time.process_time, number=2000)) / 2000


def _cost_s(nodes: IamNodes, work: Callable[[], object]) -> float:
    before_s = _cpu_s(nodes)
    work()
    return _cpu_s(nodes) - before_s


def _cpu_s(nodes: IamNodes) -> float:
    """Return the CPU time of n1 from Linux's CPU clock for its process, because /proc resolves only 10 ms."""
    return time.clock_gettime(~nodes.pid("n1") << 3 | 2)
