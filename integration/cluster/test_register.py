"""What a cluster promises for a path, on real nodes, through both HTTP paths."""

import threading
from collections.abc import Iterator

import pytest

from impl.base.model import slot_of
from integration.support.cluster import Nodes, Reply, running

pytestmark = pytest.mark.gate

NODES = ("n1", "n2", "n3")


@pytest.fixture(
    scope="module",
    params=[
        pytest.param((), id="httptools"),
        pytest.param(("--http-server=tornado",), id="tornado", marks=pytest.mark.deep),
    ],
)
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("register"), 3, options=request.param)) as nodes:
        yield nodes


def race(nodes: Nodes, path: str, **headers: str) -> list[Reply]:
    """Send the same put from all three nodes at once."""
    replies: list[Reply] = []
    barrier = threading.Barrier(3)

    def put(node: str) -> None:
        barrier.wait()
        replies.append(nodes.put(node, path, node.encode(), **headers))

    threads = [threading.Thread(target=put, args=(node,)) for node in NODES]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return replies


@pytest.mark.deep
def test_exactly_one_concurrent_create_wins_across_all_nodes(nodes: Nodes) -> None:
    for number in range(20):
        replies = race(nodes, f"raced/{number}", If_None_Match="*")
        assert sorted(reply.status for reply in replies) == [201, 412, 412]
        assert nodes.get("n1", f"raced/{number}").headers["x-amberio-generation"] == "1"


@pytest.mark.deep
def test_exactly_one_concurrent_overwrite_of_the_same_etag_wins(nodes: Nodes) -> None:
    for number in range(20):
        etag = nodes.put("n1", f"replaced/{number}", b"first").headers["etag"]
        replies = race(nodes, f"replaced/{number}", If_Match=etag)
        assert sorted(reply.status for reply in replies) == [201, 412, 412]
        assert nodes.get("n2", f"replaced/{number}").headers["x-amberio-generation"] == "2"


def test_a_retry_with_its_write_id_returns_the_first_outcome_even_after_later_writes(nodes: Nodes) -> None:
    first = nodes.put("n1", "retried", b"mine", x_amberio_write_id="w-1")
    assert (first.status, first.json["generation"]) == (201, 1)
    nodes.put("n2", "retried", b"theirs")
    again = nodes.put("n3", "retried", b"mine", x_amberio_write_id="w-1")
    assert (again.status, again.json["generation"], again.json["idempotent_replay"]) == (200, 1, True)
    assert again.json["etag"] == first.json["etag"]
    assert nodes.get("n1", "retried").body == b"theirs"


SIZES = (0, 1, 4096, 65_536, 65_537, 8 * 1024 * 1024, 8 * 1024 * 1024 + 1)


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", SIZES)
def test_a_body_of_any_size_is_read_back_unchanged(nodes: Nodes, size_bytes: int) -> None:
    body = (bytes(range(251)) * (size_bytes // 251 + 1))[:size_bytes]
    path = f"sized/{size_bytes}"
    assert nodes.put("n1", path, body).json["size_bytes"] == size_bytes
    for node in ("n1", "n3"):
        reply = nodes.get(node, path)
        assert reply.status == 200 and reply.body == body
    head = nodes.ask("n2", "HEAD", f"/_/api/v1/blobs/{path}")
    assert (head.status, head.headers["content-length"], head.body) == (200, str(size_bytes), b"")


@pytest.mark.deep
@pytest.mark.parametrize(
    ("range_header", "start", "end"),
    [
        ("bytes=0-0", 0, 1),
        ("bytes=100-", 100, 8_388_709),
        ("bytes=-5", 8_388_704, 8_388_709),
        ("bytes=8388600-8388619", 8_388_600, 8_388_620),
    ],
)
def test_a_range_is_served_across_parts(nodes: Nodes, range_header: str, start: int, end: int) -> None:
    body = (bytes(range(241)) * 34_809)[:8_388_709]
    nodes.put("n2", "ranged", body)
    reply = nodes.get("n3", "ranged", Range=range_header)
    assert (reply.status, reply.body) == (206, body[start:end])
    assert reply.headers["content-range"] == f"bytes {start}-{end - 1}/{len(body)}"


def test_equal_bodies_share_their_parts(nodes: Nodes) -> None:
    body = b"shared" * 20_000
    same_slot = [path for number in range(4000) if slot(nodes, path := f"shared/{number}") == slot(nodes, "shared/0")][
        :2
    ]
    for path in same_slot:
        nodes.put("n1", path, body)
    directory = nodes.disk("n1") / "slots" / str(slot(nodes, "shared/0")) / "parts"
    assert len(list(directory.iterdir())) == 1


def slot(nodes: Nodes, path: str) -> int:

    return slot_of(path)
