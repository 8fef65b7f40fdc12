"""An origin that always refuses some objects, or is away: no client waits for it, and operators can see and fix it."""

from pathlib import Path
from typing import Any

import pytest

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import moto_server
from integration.support.cluster import Nodes, blob, running, wait_until
from integration.support.moto_server import Fault
from integration.support.presets import ADMINISTERED
from integration.support.tiered import body_at_origin, tiered, until_shipped

pytestmark = pytest.mark.deep

RESOLVE = "POST /_admin/v1/origins/quarantine?decision="
LAG_S_MAX = 0.5


def refuse_private(environ: dict[str, Any]) -> Fault | None:
    """Behave like a policy that denies one prefix."""
    return "refuse" if "/private/" in environ["PATH_INFO"] else None


def test_an_object_that_the_origin_refuses_for_ever_stops_no_other_write(tmp_path: Path) -> None:
    """The object stays quarantined across restarts, does not count as lag, and can be retried or dropped."""
    with moto_server.running() as moto:
        nodes = tiered(moto, tmp_path, 1, mode="write_back", lag_s_max=LAG_S_MAX)
        moto.trouble = refuse_private

        def state() -> Any:
            return nodes.shipping()

        with running(nodes):
            assert nodes.ask("n1", "PUT", "/bucket").status == 200
            for name in ("a", "b/c"):
                until_shipped(nodes)  # or the write may be refused for the lag
                assert nodes.ask("n1", "PUT", f"/bucket/private/{name}", b"kept").status == 200
            wait_until(lambda: (state()["quarantined"], state()["pending"]) == (2, 0), "it is not quarantined")
            nodes.kill("n1")
            nodes.start("n1")
            assert (state()["quarantined"], state()["pending"], state()["oldest_s"]) == (2, 0, 0.0)
            assert [item["path"] for item in state()["refused"]] == ["bucket/private/a", "bucket/private/b/c"]
            rest = nodes.request("GET /_admin/v1/origins/shipping?after=bucket%2Fprivate%2Fa").json["refused"]
            assert [item["path"] for item in rest] == ["bucket/private/b/c"]
            assert "403" in state()["refused"][0]["reason"]
            assert nodes.put("n1", "bucket/public", b"new").status == 201
            wait_until(lambda: body_at_origin(moto, nodes, "bucket/public") == b"new", "the others are not shipped")

            retried = nodes.request(f"{RESOLVE}retry&path=bucket/private/a")
            assert retried.status == 503 and state()["quarantined"] == 2
            moto.reset()
            assert nodes.request(f"{RESOLVE}retry&path=bucket/private/a").json["generation"] == 1
            assert body_at_origin(moto, nodes, "bucket/private/a") == b"kept"
            assert nodes.request(f"{RESOLVE}drop&path=bucket/private/b%2Fc").status == 200
            assert [(item["path"], item["is_dropped"]) for item in state()["refused"]] == [("bucket/private/b/c", True)]
            assert nodes.ask("n1", "GET", "/bucket/private/b/c").body == b"kept"
            assert nodes.request(f"{RESOLVE}drop&path=bucket/public").status == 404


def test_a_client_that_writes_through_learns_that_the_origin_refuses_its_object(tmp_path: Path) -> None:
    """SDKs retry a 503 by themselves, which would not help; while the origin refuses everything, it may."""
    with moto_server.running() as moto:
        nodes = tiered(moto, tmp_path, 1, mode="write_through")
        with running(nodes):
            assert nodes.ask("n1", "PUT", "/bucket").status == 200
            moto.trouble = refuse_private
            assert nodes.ask("n1", "PUT", "/bucket/private/a", b"kept").status == 503
            wait_until(lambda: nodes.ask("n1", "PUT", "/bucket/private/a", b"kept").status != 503)
            refused = nodes.ask("n1", "PUT", "/bucket/private/a", b"kept")
            assert (refused.status, refused.headers["x-amberio-outcome"]) == (424, "unknown")
            assert b"<Code>NotShipped</Code>" in refused.body and b"403" in refused.body
            assert nodes.ask("n1", "GET", "/bucket/private/a").body == b"kept"
            assert nodes.shipping()["quarantined"] == 1
            assert_moved(nodes.scrape(), metrics.QUARANTINED)
            moto.trouble = lambda _: "refuse"
            assert nodes.ask("n1", "PUT", "/bucket/public", b"kept").status == 503


def test_a_repeated_completion_waits_for_the_origin_even_if_its_upload_is_gone(tmp_path: Path) -> None:
    with moto_server.running() as moto:
        nodes = tiered(moto, tmp_path, 1, mode="write_through")
        with running(nodes):
            assert nodes.ask("n1", "PUT", "/bucket").status == 200
            begun = nodes.ask("n1", "POST", "/bucket/key?uploads", b"").body.decode()
            upload = "/bucket/key?uploadId=" + begun.partition("<UploadId>")[2].partition("<")[0]
            etag = nodes.ask("n1", "PUT", f"{upload}&partNumber=1", b"part").headers["etag"]
            part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
            document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
            moto.trouble = lambda _: "refuse"
            assert nodes.ask("n1", "POST", upload, document).status == 503
            assert nodes.ask("n1", "DELETE", upload).status == 204
            assert nodes.ask("n1", "POST", upload, document).status == 503
            moto.trouble = lambda _: None
            wait_until(lambda: nodes.ask("n1", "POST", upload, document).status == 200, "it is never acknowledged")
            assert body_at_origin(moto, nodes, "bucket/key") == b"part"


def test_a_key_that_no_origin_takes_is_refused_when_it_is_written(tmp_path: Path) -> None:
    """The client gets an error at once, because the object could never be shipped."""
    with moto_server.running() as moto:
        nodes = tiered(moto, tmp_path, 1, mode="write_back", lag_s_max=LAG_S_MAX, key_prefix="cluster/")
        with running(nodes):
            assert nodes.ask("n1", "PUT", "/bucket").status == 200
            longest = 1024 - len("cluster/bucket/")
            reply = nodes.ask("n1", "PUT", f"/bucket/{'k' * 1024}", b"x")
            assert reply.status == 400 and b"<Code>KeyTooLongError</Code>" in reply.body
            assert f"shorten the key by {1024 - longest} bytes".encode() in reply.body
            assert nodes.ask("n1", "PUT", f"/bucket/{'k' * (longest + 1)}", b"x").status == 400
            assert nodes.ask("n1", "PUT", f"/bucket/{'k' * longest}", b"x").status == 200
            until_shipped(nodes)  # or the next write may be refused for the lag
            begun = nodes.ask("n1", "POST", f"/bucket/{'k' * (longest + 1)}?uploads", b"")
            assert begun.status == 400 and b"<Code>KeyTooLongError</Code>" in begun.body
            assert nodes.ask("n1", "POST", f"/bucket/{'k' * longest}?uploads", b"").status == 200
            assert nodes.ask("n1", "DELETE", f"/bucket/{'k' * 1024}").status == 204, "deletes always pass"
            native = nodes.put("n1", "bucket/" + "k" * 1017, b"x")
            assert (native.status, native.code) == (400, "KeyTooLong")
            wait_until(lambda: nodes.pending("n1") == 0, "it is not shipped")
            assert nodes.shipping()["quarantined"] == 0
            assert nodes.ask("n1", "GET", blob("bucket/" + "k" * longest)).body == b"x"


MOUNTED = {"archive_type": "directory", "directory": {"path": "$ROOT/mount"}, "mode": "write_back"}
"""An origin in a directory that may be unavailable."""


def test_a_node_starts_and_serves_without_its_origin_and_ships_when_that_is_back(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 1, preset=ADMINISTERED, more={"archive": MOUNTED})

    def health() -> tuple[Any, ...]:
        reply = nodes.ask("n1", "GET", "/_/api/v1/healthz")
        return reply.status, reply.json["status"], reply.json.get("archive")

    with running(nodes):
        wait_until(lambda: health() == (200, "degraded", "away"), "its health does not show it")
        assert nodes.put("n1", "a", b"waits").status == 201 and nodes.get("n1", "a").body == b"waits"
        assert "no directory" in nodes.shipping()["trouble"]
        assert b"amberio_shipping_up 0.0" in nodes.scrape()
        (tmp_path / "mount").mkdir()
        wait_until(lambda: health() == (200, "ok", None), "it does not see that the origin is back")
        wait_until(lambda: nodes.shipping()["pending"] == 0, "nothing is shipped")
        nodes.kill("n1")
        (tmp_path / "mount").rename(tmp_path / "elsewhere")
        (tmp_path / "mount").mkdir()
        nodes.start("n1")
        assert nodes.put("n1", "b", b"waits").status == 201
        wait_until(lambda: health() == (200, "degraded", "away"), "an empty mount point is taken for the origin")
        assert list((tmp_path / "mount").iterdir()) == []
