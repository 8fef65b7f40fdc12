"""The right behaviour for the known defects of origins. Each test's `reason` is a heading in docs/known-issues.md."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.origin.real_stores import attach, filled, running_store
from integration.support.cluster import Nodes, running, wait_until
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("known"), 1, preset=ADMINISTERED)) as started:
        yield started


@pytest.mark.deep
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A key that MinIO hides from its lists gets 404 in an outage"
)
def test_a_ready_pin_has_an_object_below_another_object_at_minio(nodes: Nodes, tmp_path: Path) -> None:
    with running_store("minio", tmp_path) as store:
        bucket = attach(nodes, filled(store, ["p/a"]))
        bucket.clients[0].put("p/a/b", b"hidden")
        bucket.clients[0].head_object(Key="p/a/b")  # waits for the PUT's own HEAD, which could outlast the pin's list
        bucket.admin("POST cache/pin", prefix="p/")
        wait_until(lambda: not bucket.admin("GET cache")["pins"][0]["is_fetching"])
        (pin,) = bucket.admin("GET cache")["pins"]
    assert pin["objects"] == 2 or not pin["is_ready"]
