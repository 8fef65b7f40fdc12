"""An attempt whose body stalls is not applied after its retry, in a register or in the log; a slow new write is."""

import http.client
from collections.abc import Iterator
from contextlib import closing

import pytest

from impl.base.model import RECENT_WRITES_MAX
from impl.protocol.write_ids import FINGERPRINTS_MIN
from integration.support.cluster import WAIT_S, blob, running
from integration.support.logged import Logged
from integration.support.presets import token

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Logged]:
    with running(started := Logged(tmp_path_factory.mktemp("stalled"), 1, limits={"body_stall_s": 600})):
        yield started


@pytest.mark.parametrize("bucket", ["plain", "logged"])
@pytest.mark.parametrize(
    ("is_retried", "writes", "status"),
    [
        (True, RECENT_WRITES_MAX - 1, 200),
        (True, RECENT_WRITES_MAX, 503),
        (False, 2 * RECENT_WRITES_MAX, 201),
        pytest.param(True, 2 * FINGERPRINTS_MIN, 503, marks=pytest.mark.deep),
    ],
)
def test_a_stalled_write_takes_effect_once(
    nodes: Logged, bucket: str, is_retried: bool, writes: int, status: int
) -> None:
    url = blob(f"{bucket}/{writes}")
    headers = {"authorization": f"Bearer {token('AKIAROOT')}", "x-amberio-write-id": "w", "content-length": "3"}
    with closing(http.client.HTTPConnection("127.0.0.1", nodes.ports["n1"], timeout=WAIT_S)) as stalled:
        stalled.request("PUT", url, b"ol", headers)
        if is_retried:
            assert nodes.ask("n1", "PUT", url, b"old", headers).status == 201
        for number in range(writes):
            assert nodes.request(f"PUT {url}", b"new", x_amberio_write_id=str(number)).status == 201
        stalled.send(b"d")
        assert stalled.getresponse().status == status
    assert nodes.request(f"GET {url}").body == (b"new" if is_retried else b"old")
