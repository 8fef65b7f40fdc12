"""One round trip between nodes for a PUT, a GET and a LIST in the common case, counted on the wire."""

import hashlib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.cluster.wiretap import Wiretap
from integration.support import presets
from integration.support.cluster import Nodes, running, wait_until

pytestmark = pytest.mark.gate


class Tapped:
    """Three nodes, with a wiretap on each connection from n1 to the others."""

    def __init__(self, nodes: Nodes, taps: dict[str, Wiretap]) -> None:
        self.nodes = nodes
        self._taps = taps

    def frames(self, responses_min: int = 0) -> Counter[str]:
        """Wait until the links are quiet, and count the frames of each kind since the last call, in both directions.

        A link also looks quiet before a request has reached it, so first wait for `responses_min` responses.
        """
        wait_until(lambda: sum(tap.frames["response"] for tap in self._taps.values()) >= responses_min)
        # a quorum does not wait for the third replica's answer
        wait_until(lambda: all(tap.is_quiet() for tap in self._taps.values()))
        total: Counter[str] = Counter()
        for tap in self._taps.values():
            total += tap.frames
            tap.frames.clear()
        return total

    def system_requests(self) -> int:
        """Return the number of requests about system paths that n1 has sent to other nodes."""
        return sum(tap.system_requests for tap in self._taps.values())


@pytest.fixture(scope="module")
def tapped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tapped]:
    root: Path = tmp_path_factory.mktemp("tapped")
    nodes = Nodes(root, 3, preset=presets.S3, healing={"enabled": False})  # which would ask other nodes, too
    taps = {name: Wiretap(nodes.ports[name]) for name in ("n2", "n3")}
    nodes.routes = {"n1": {name: tap.address for name, tap in taps.items()}}
    with running(nodes):
        # a node is healthy once its control channels are connected, but a scan uses the bulk channel
        wait_until(lambda: all(f'"{name}","channel":"bulk","event":"connected"' in nodes.log("n1") for name in taps))
        yield Tapped(nodes, taps)
    for tap in taps.values():
        tap.close()


def preferred_by(nodes: Nodes, node: str, prefix: str) -> str:
    return next(path for number in range(1000) if nodes.replicas(path := f"{prefix}{number}")[0] == node)


ONE_REQUEST_TO_EACH = {"ask": 2, "response": 2}


def test_the_first_put_of_a_path_by_its_preferred_node_is_one_round_trip(tapped: Tapped) -> None:
    path = preferred_by(tapped.nodes, "n1", "first-put-")
    tapped.frames()
    assert tapped.nodes.put("n1", path, b"x" * 4096).status == 201
    assert tapped.frames() == ONE_REQUEST_TO_EACH


def test_every_further_put_is_one_round_trip_whichever_node_is_preferred(tapped: Tapped) -> None:
    path = preferred_by(tapped.nodes, "n2", "further-put-")
    assert tapped.nodes.put("n1", path, b"first").status == 201
    tapped.frames()
    for number in range(5):
        assert tapped.nodes.put("n1", path, b"again %d" % number).status == 201
        assert tapped.frames() == ONE_REQUEST_TO_EACH


def test_a_get_is_one_round_trip(tapped: Tapped) -> None:
    assert tapped.nodes.put("n2", "read", b"x" * 4096).status == 201
    tapped.nodes.wait_until_replicated("read")
    tapped.frames()
    assert tapped.nodes.get("n1", "read").body == b"x" * 4096
    assert tapped.frames() == ONE_REQUEST_TO_EACH


def test_a_list_is_one_round_trip(tapped: Tapped) -> None:
    for number in range(20):
        tapped.nodes.put("n1", f"listed/{number:02}", b"x")
        tapped.nodes.wait_until_replicated(f"listed/{number:02}")
    tapped.frames()
    assert len(tapped.nodes.page("n1", prefix="listed/", limit="100")["items"]) == 20
    assert tapped.frames(responses_min=2) == {"scan": 2, "response": 2}


REPEATS = 20
OBJECT = {"Bucket": "trips", "Key": "key"}


@pytest.mark.deep
@pytest.mark.parametrize(
    ("operation", "arguments", "frame"),
    [
        ("put_object", OBJECT, "ask"),
        ("put_object", OBJECT | {"IfMatch": f'"{hashlib.md5().hexdigest()}"'}, "ask"),
        ("get_object", OBJECT, "ask"),
        ("head_object", OBJECT, "ask"),
        ("delete_object", OBJECT, "ask"),
        ("list_objects_v2", {"Bucket": "trips"}, "scan"),
    ],
)
def test_an_s3_request_is_one_round_trip(tapped: Tapped, operation: str, arguments: dict[str, str], frame: str) -> None:
    """Lease renewals and background jobs are excluded, because they depend on time and not on the request count."""
    s3 = tapped.nodes.client()
    s3.create_bucket(Bucket="trips")
    s3.put_object(**OBJECT)
    tapped.nodes.wait_until_replicated("trips/key")
    tapped.frames()
    before = tapped.system_requests()
    for _ in range(REPEATS):
        getattr(s3, operation)(**arguments)
    frames, renewals = tapped.frames(responses_min=2 * REPEATS), tapped.system_requests() - before
    assert Counter(ask=frames["ask"], scan=frames["scan"]) == Counter({frame: 2 * REPEATS})
    assert renewals < 2 * REPEATS, "each request has read its bucket"


def test_a_part_is_one_round_trip(tapped: Tapped) -> None:
    """The upload's record is read before and after a part is written, but a read lease makes both reads local."""
    s3 = tapped.nodes.client()
    s3.create_bucket(Bucket="trips")
    part = OBJECT | {"UploadId": s3.create_multipart_upload(**OBJECT)["UploadId"], "PartNumber": 1}
    s3.upload_part(**part)
    tapped.frames()
    before = tapped.system_requests()
    for _ in range(REPEATS):
        s3.upload_part(**part)
    assert tapped.frames()["ask"] == 2 * REPEATS
    assert tapped.system_requests() - before < 2 * REPEATS, "each part has read its upload"


def test_a_node_with_the_lease_of_an_upload_refuses_parts_once_another_has_aborted_it(tapped: Tapped) -> None:
    s3 = tapped.nodes.client()
    s3.create_bucket(Bucket="trips")
    upload = OBJECT | {"UploadId": s3.create_multipart_upload(**OBJECT)["UploadId"]}
    s3.upload_part(**upload, PartNumber=1)
    tapped.nodes.client("n2").abort_multipart_upload(**upload)
    with pytest.raises(s3.exceptions.NoSuchUpload):
        s3.upload_part(**upload, PartNumber=2)
