"""`amberio origin`, against three nodes and moto."""

import io
import json
from pathlib import Path

import pytest

from impl.base import metrics
from impl.config.schema import MIB
from impl.tests.moved import assert_moved
from integration.support.amberio_command import CommandResult, amberio
from integration.support.attached import ORIGIN_SECRET, attached, refusal, unattached
from integration.support.cluster import Nodes, running
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate
VARIABLES = f"# AWS_ACCESS_KEY_ID=old\nexport AWS_ACCESS_KEY_ID=CLOUD\nAWS_SECRET_ACCESS_KEY='{ORIGIN_SECRET}'\n"


def origin(nodes: Nodes, line: str, code: int = 0) -> CommandResult:
    result = amberio(nodes.ports["n1"], "origin", *line.split())
    assert result.code == code and ORIGIN_SECRET not in result.out + result.err, result
    return result


@pytest.mark.deep
@pytest.mark.parametrize("source", ["file:key.env", "-", "profile:cloud"])
def test_the_origins_key_is_not_on_the_command_line(
    nodes: Nodes, moto: Moto, source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("key.env").write_text(VARIABLES)
    Path("config").write_text(
        f"[profile cloud]\naws_access_key_id=CLOUD\naws_secret_access_key={ORIGIN_SECRET}\nendpoint_url={moto.url}\n"
    )
    monkeypatch.setenv("AWS_CONFIG_FILE", "config")
    exported = {"Version": 1, "AccessKeyId": "CLOUD", "SecretAccessKey": ORIGIN_SECRET}
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(json.dumps(exported).encode("utf-16"))))
    bucket = unattached(nodes, moto)
    bucket.origin.put("site/k", b"cloud")
    moto.trouble = lambda request: None if "=CLOUD/" in request["HTTP_AUTHORIZATION"] else "refuse"
    where = "" if source.startswith("profile") else f"--origin-endpoint {moto.url}"
    origin(nodes, f"attach {bucket.name} s3://{bucket.origin.bucket}/site --credentials {source} {where}")
    assert bucket.clients[1].get("k") == b"cloud"


def test_a_change_keeps_the_settings_that_it_does_not_name(nodes: Nodes, moto: Moto) -> None:
    name = attached(nodes, moto).name
    origin(nodes, f"change {name} --read-only --serve-stale --download-limit 2M")
    assert "(shared, read-only, TTL 0s, 2.0 MiB/s down)" in origin(nodes, f"change {name} --ttl 0 --no-serve-stale").out
    assert name in origin(nodes, "list").out
    origin(nodes, f"detach {name}")
    assert name not in [each["bucket"] for each in origin(nodes, "list --json").json]


@pytest.mark.deep
def test_warming_pinning_evicting_and_invalidating_decide_which_reads_reach_the_origin(
    nodes: Nodes, moto: Moto
) -> None:
    bucket = attached(nodes, moto)
    keys = ["hot/k", *(f"cold/{number}" for number in range(70))]
    for key in keys:
        bucket.origin.put(key, b"12345")

    def fetched_after(*lines: str) -> list[str]:
        for line in lines:
            origin(nodes, line.format(bucket.name))
        moto.reset()
        assert [bucket.clients[2].get(key) for key in keys[:2]] == [b"12345"] * 2
        return [request.split("/")[2] for request in moto.seen]

    assert origin(nodes, f"warm {bucket.name} --json").json == {
        "objects": 71,
        "size_bytes": 355,
        "skipped": 0,
        "missing": 0,
    }
    assert fetched_after() == []
    assert fetched_after("pin {}/hot/ --wait", "evict {}") == ["cold"]
    assert fetched_after("invalidate s3://{}/cold/") == ["cold"]
    assert fetched_after("unpin {}/hot/", "evict {}") == ["hot", "cold"]
    assert "no key" in origin(nodes, f"warm {bucket.name}/none/").err


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_back"])
def test_no_command_reports_success_for_data_that_does_not_fit(tmp_path: Path, moto: Moto, mode: str) -> None:
    with running(Nodes(tmp_path, 1, preset=ADMINISTERED, more={"cache": {"size_bytes": 4 * MIB}})) as node:
        bucket = attached(node, moto, mode=mode)
        assert ("--serve-stale" in origin(node, f"pin {bucket.name} --wait").out) == (mode == "shared")
        for number in range(6):
            bucket.origin.put(str(number), bytes(MIB))
        refused = node.amberio("origin", "pin", bucket.name)
        assert refused.code and "6 objects with 6.0 MiB" in " ".join(refused.err.split())
        warmed, status = (node.amberio("origin", verb, bucket.name) for verb in ("warm", "status"))
        assert (warmed.code, status.code) == (1, 1)
        assert (
            "NOT WARM" in warmed.out
            and "NOT READY: 6 objects, 6.0 MiB; incomplete: 3 objects" in status.out
            and "no space" in status.out
        )
        assert_moved(node.scrape(), metrics.PINS_NOT_READY, metrics.PINS_MISSING_BYTES)


def test_warming_waits_for_an_origin_that_throttles(nodes: Nodes, moto: Moto) -> None:
    (bucket := attached(nodes, moto)).origin.put("k", b"x")
    moto.trouble = lambda _: "throttle" if moto.seen.count(moto.seen[-1]) == 1 else None
    assert "1 warmed" in origin(nodes, f"warm {bucket.name}").out


def test_the_usage_of_a_shared_bucket_is_what_is_cached(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    for key in ("warm/k", "cold/k"):
        bucket.origin.put(key, bytes(2**20))
    origin(nodes, f"warm {bucket.name}/warm/")
    row = nodes.amberio("buckets", "usage", bucket.name).out.splitlines()[-1]
    assert row.split()[1:] == ["-", "-", "1.0", "MiB", "cached", "-", "none"]


@pytest.mark.deep
def test_the_status_shows_what_was_saved_and_fails_in_an_outage(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put("k", bytes(1024))
    for _ in range(4):
        bucket.clients[0].get("k")
    shown = origin(nodes, f"status {bucket.name}").out
    assert "75.0% of requests, 75.0% of bytes" in shown and "3 requests, 3.0 KiB" in shown
    moto.trouble = lambda _: "cut"
    assert refusal(bucket.clients[0].get, "other")[0] == 503
    assert " origin: " in origin(nodes, f"status {bucket.name}", code=1).out


def test_a_mistake_is_one_line(nodes: Nodes, moto: Moto) -> None:
    name = attached(nodes, moto).name
    for line, expected in {
        f"change {name}": "nothing to change",
        f"change {name} --credentials CLOUD:{ORIGIN_SECRET}": "is not the key",
        f"change {name} --credentials env": "uses for the cluster",
        f"change {name} --credentials file:/dev/null": "must hold one access key",
        f"change {name} --credentials profile:missing": "could not be found",
        f"change {name} --url s3://missing": "NoSuchBucket",
        f"unpin {name}/typo": "there is no pin",
        "attach new photos": "use s3://BUCKET",
    }.items():
        assert expected in origin(nodes, line, code=2).err.splitlines()[-1]
