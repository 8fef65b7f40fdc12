"""No text of a request costs the node more than linear work, or gives a 500, and a text past its limit is refused.

Each text field of each interface is sent in several sizes and shapes to a node that counts its work. The gate sends a
field in three of them, in the first operation that has it. The deep suite sends it in all of them there, and in three
in each further operation.
"""

import json
import re
import socket
import struct
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from itertools import cycle, product
from typing import Any

import grpc
import pytest

from impl.base.text_limits import BODY_NESTING_MAX, NON_ASCII_CHARS_MAX, TEXT_CHARS_MAX
from impl.components.volumes.block.iscsi.login import DECLARED, FIXED
from integration.apis import text_samples
from integration.apis.counted import Counts
from integration.apis.text_samples import CACHE, LAKE, Place, Sample, Tree, changed, filled
from integration.support import grpc_client, presets
from integration.support.cluster import PROGRAM, Nodes, Reply, running
from integration.support.operations import BUCKET, KEY
from integration.support.packages import ROOT
from integration.support.presets import token

pytestmark = pytest.mark.gate

MARKS = "\u0315\u0300"
"""Two combining marks in the wrong order, which Unicode normalisation sorts."""
SHAPES = ("a", MARKS, "1", '/,;=& :%"', "*a?", "[")
LARGE, PAST_THE_LIMIT = 3000, 160_000
SIZES = (0, LARGE // 10, LARGE, LARGE * 10, PAST_THE_LIMIT)
"""The numbers of characters that are added to a field. 0 stands for ten times the field's usual size."""
CALLS_MAX, CALLS_PER_CHAR_MAX = 500_000, 30
"""The calls that any request may cause, such as one that visits all slots, and further ones for each character."""
UNLIMITED = re.compile(r"(create|plan_table_scan|report_metrics|update_table|replace_view|commit_transaction) .*")
"""The operations of the catalog whose bodies have parts that only a worker process parses."""


@dataclass
class CountedNode(Nodes):
    """A single node that counts its work. `ids` has the values of the samples' `$NAME`s."""

    ids: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.counts = Counts(self.root / "counts")
        self.ids |= {"ROOT": str(self.root), "PORT": str(self.ports["n1"])}
        self.ids |= {"NOW": (now := f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}"), "DAY": now[:8]}

    def command(self, node: str) -> list[str]:
        counting = [sys.executable, "-m", "integration.apis.counted", str(self.root / "counts"), self.ids["PORT"]]
        return [*counting, *super().command(node)[len(PROGRAM) :]]

    def send(self, sample: Sample, tree: Tree) -> Reply:
        method, target, body, headers = sample.sent(tree)
        proof: dict[str, Any] = {"authorization": f"Bearer {token('AKIAROOT')}"} | headers
        return self.ask("n1", method, target, body, {name: value for name, value in proof.items() if value})

    def excess(self, send: Callable[[], bool], size: int, must_refuse: bool) -> str:
        """Send a request with a text of `size` characters, and return what was wrong with its work, or "".

        `send` returns whether the request was refused. Too many calls count only if they recur, because the node's
        first use of an import, and its background jobs, make calls too.
        """
        for _ in range(3):
            self.counts.clear()
            is_refused, work = send(), self.counts.read()
            if work.searched_chars > TEXT_CHARS_MAX or work.normalised_chars > NON_ASCII_CHARS_MAX:
                return str(work)
            if must_refuse and not is_refused:
                return "accepted"
            if work.calls <= CALLS_MAX + CALLS_PER_CHAR_MAX * size:
                return ""
        return str(work)


@pytest.fixture(scope="module", params=["gate", pytest.param("deep", marks=pytest.mark.deep)])
def suite(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, suite: str) -> Iterator[CountedNode]:
    """A node with the buckets, the upload, the table, the view and the share that the samples name."""
    root = tmp_path_factory.mktemp(suite)
    preset = presets.ADMINISTERED.plus(
        s3={"simple_keys": True, "rules": {"targets": [{"name": "a", "kind": "file", "path": "a", "accounts": ["*"]}]}},
        grpc={"enabled": True},
        access={"oidc_issuers": ["https://issuer.example"]},
        volumes={"anonymous": ["nbd", "iscsi"]},
    )
    with running(
        CountedNode(root, 1, preset=preset, listeners=("nbd", "iscsi"), cwd=root, environment={"PYTHONPATH": str(ROOT)})
    ) as node:
        (root / "origin").mkdir()
        for bucket in (BUCKET, LAKE, CACHE, "logs"):
            assert node.request(f"PUT /{bucket}").status == 200
        node.ids["UPLOAD"] = re.findall(
            "<UploadId>(.*?)<", node.request(f"POST /{BUCKET}/{KEY}?uploads").body.decode()
        )[0]
        samples = {each.name: each for each in (*text_samples.iceberg(), *text_samples.admin())}

        def created(name: str, /, **body: object) -> Any:
            reply = node.send(samples[name], samples[name].usual | {"body": samples[name].usual["body"] | body})
            assert reply.status == 200, reply
            return reply.json

        created("create_namespace /namespaces")
        table = created("create /namespaces/{namespace}/tables")
        created("create /namespaces/{namespace}/views")
        created("CreateShare", name="shared")
        share = {"schema": "a", "name": "a", "source": f"{LAKE}.a.a", "history": True}
        assert (
            node.request("POST /_admin/v1/delta-sharing/shares/shared/tables", json.dumps(share).encode()).status == 200
        )
        node.ids["RECIPIENT"] = created("CreateRecipient", name="reader", shares=["shared"])["bearerToken"]
        node.ids["TABLE"] = table["metadata"]["location"].removeprefix("s3://")
        yield node


def grown(shape: str, size: int, is_host: bool, usual: str) -> str:
    """Return a usual text with `size` more characters at its end, or at the start of its URL's host."""
    size = size or 9 * len(usual)
    more = (shape * size)[:size]
    return re.sub("(?<=http://)|(?<=s3://)", lambda _: more, usual, count=1) if is_host else usual + more


class Plan:
    """The shapes and sizes in which the fields of one interface are sent."""

    def __init__(self, is_deep: bool) -> None:
        self._is_deep = is_deep
        self._seen: set[object] = set()
        self._turns = cycle(product(SIZES[:-1], SHAPES))

    def of(self, field: object) -> Iterable[tuple[int, str]]:
        """Return the sizes and shapes for a field. An earlier operation may have had a field of the same name."""
        is_new = field not in self._seen
        self._seen.add(field)
        if is_new and self._is_deep:
            return product(SIZES, SHAPES)
        return (next(self._turns), (LARGE, MARKS), (PAST_THE_LIMIT, "a")) if is_new or self._is_deep else ()


@pytest.fixture
def plan(node: CountedNode, suite: str) -> Plan:
    assert node.request(f"PUT /{BUCKET}/{KEY}", b"a,b").status == 200  # An earlier test may have deleted it.
    return Plan(is_deep=suite == "deep")


def is_refused(node: CountedNode, sample: Sample, tree: Tree, failures: list[str]) -> bool:
    reply = node.send(sample, tree)
    if reply.status == 500:
        failures.append(f"{sample.name}: 500 for {str(tree)[:300]}")
    return reply.status >= 400


def may_be_long(sample: Sample, place: Place) -> bool:
    """Return whether a field may be longer than TEXT_CHARS_MAX, because the node's event loop does not parse it."""
    return place[0] == "body" and (
        sample.name == "put PUT" or place[1] == "Expression" or bool(UNLIMITED.match(sample.name))
    )


def destroys(sample: Sample) -> bool:
    return sample.method == "DELETE" or sample.name.startswith(("Delete", "Complete"))


@pytest.mark.parametrize("levels", [BODY_NESTING_MAX - 8, BODY_NESTING_MAX + 1, 900])
def test_nested_json_is_refused_past_the_limit_and_gives_no_500_below_it(node: CountedNode, levels: int) -> None:
    table, nested = (
        f"/iceberg/v1/{LAKE}/namespaces/a/tables/a",
        '{"type": "not", "child": ' * levels + "1" + "}" * levels,
    )
    for line, body in {
        f"POST {table}": '{"updates": [%s]}',
        f"POST {table}/plan": '{"filter": %s}',
        f"PUT {table}/policy": '{"policy": %s}',
        "POST /_admin/v1/configuration/import": '{"backup": %s}',
        f"PUT /_/api/v1/buckets/{BUCKET}/owner": '{"owner": %s}',
    }.items():
        reply = node.request(line, (body % nested).encode())
        assert reply.status == 400 and (levels < BODY_NESTING_MAX or b"nested too deeply" in reply.body), reply


@pytest.mark.deep
@pytest.mark.parametrize("interface", ["others", "s3", "iam", "delta_sharing", "iceberg", "admin"])
def test_each_text_of_an_http_interface_costs_linear_work(node: CountedNode, plan: Plan, interface: str) -> None:
    failures: list[str] = []
    samples = sorted((each for each in getattr(text_samples, interface)() if each.fields()), key=destroys)
    served = 0
    for sample in samples:
        for place, template in sample.fields().items():
            tree = filled(template, node.ids)
            for (size, shape), is_host in product(plan.of(place), (False, True)):
                sent = changed(tree, place, partial(grown, shape, size, is_host))
                send = partial(is_refused, node, sample, sent, failures)
                must_refuse = size == PAST_THE_LIMIT and not may_be_long(sample, place)
                if sent != changed(tree, place, str) and (excess := node.excess(send, size, must_refuse)):
                    failures.append(f"{sample.name} {place}, {size} of {shape!a}: {excess}")
        served += not is_refused(node, sample, filled(sample.usual, node.ids), failures)
    assert not failures, "\n".join(failures)
    assert served > len(samples) // 3, "the samples are refused before their fields are used"


def messages_of(descriptor: Any) -> Iterator[Tree]:
    """Yield a usual gRPC message for each text field of a message type."""
    names = {"object": {"bucket": BUCKET, "key": KEY}, "bucket": {"name": BUCKET}}
    fields = {each.name: each for each in descriptor.fields}
    usual = {name: value if fields[name].message_type else BUCKET for name, value in names.items() if name in fields}
    yield usual
    for name, each in fields.items():
        if name not in usual and (each.type == each.TYPE_STRING or each.message_type):
            yield usual | {name: {"a": "a"} if each.message_type else "a"}


def test_each_text_of_a_grpc_message_costs_linear_work(node: CountedNode, plan: Plan) -> None:
    def is_refused(method: Any, message: Tree) -> bool:
        try:
            if method.client_streaming:
                client.upload("", [], size=0, **message).result()
            else:
                reply = client.call(method.name, **message)
                assert not method.server_streaming or list(reply)
        except grpc.RpcError as error:
            assert error.code() not in (grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN), error
            return True
        return False

    with grpc_client.channel_to(node.ports["n1"]) as channel:
        client = grpc_client.Client(channel, {"authorization": f"Bearer {token('AKIAROOT')}"})
        for method in grpc_client.METHODS.values():
            usual, *more = messages_of(method.input_type)
            for place, tree in Sample(method.name, "", "", usual, more).fields().items():
                for size, shape in plan.of(place):
                    send = partial(is_refused, method, changed(tree, place, partial(grown, shape, size, False)))
                    assert node.excess(send, size, size == PAST_THE_LIMIT) == "", (method.name, place, size, shape)


def nbd_request(option: int, name: str) -> bytes:
    text = name.encode()
    payload = text if option == 1 else struct.pack("!I", len(text)) + text + bytes(2 if option < 9 else 4)
    return struct.pack("!I8sII", 3, b"IHAVEOPT", option, len(payload)) + payload


def iscsi_request(key: str, value: str) -> bytes:
    keys = {"InitiatorName": "iqn.a", "SessionType": "Discovery", key: value}
    text = "".join(f"{name}={each}\0" for name, each in keys.items()).encode()
    return (b"\x43\x87\0\0" + len(text).to_bytes(4)).ljust(48, b"\0") + text + bytes(-len(text) % 4)


def test_each_name_in_a_block_protocol_costs_linear_work(node: CountedNode, plan: Plan) -> None:
    """NVMe is left out, because its names are fields of a fixed size."""

    def exchange(protocol: str, request: bytes) -> bool:
        with socket.create_connection(("127.0.0.1", node.listener_ports["n1", protocol]), 60) as connection:
            try:
                connection.sendall(request)
                connection.shutdown(socket.SHUT_WR)
                return len(connection.makefile("rb").read()) <= 48  # a greeting, or a bare header
            except OSError as error:
                return not isinstance(error, TimeoutError)

    keys = (*DECLARED, *FIXED, "HeaderDigest", "MaxBurstLength", "ImmediateData")
    requests = [("nbd", partial(nbd_request, option)) for option in (1, 6, 7, 9, 10)]
    requests += [("iscsi", partial(iscsi_request, key)) for key in keys]
    for protocol, request in requests:
        for size, shape in plan.of(request):
            send = partial(exchange, protocol, request(grown(shape, size, False, "1")))
            assert node.excess(send, size, size == PAST_THE_LIMIT) == "", (request, size, shape)
    assert "Traceback" not in node.log("n1")
