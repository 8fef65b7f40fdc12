"""A cluster that verifies itself goes on after an upgrade, and a node refuses the traces of a later release."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from impl.host.release import release
from impl.protocol.events import SCHEMA
from integration.stability.commits import Commit
from integration.support.cluster import Nodes, running
from integration.support.presets import ADMINISTERED

CONTINUOUS = {"trace": {"verify_every_s": 1800, "share": 1}}


@dataclass
class Upgraded(Nodes):
    """A cluster whose nodes and their checker run the commit that the words `earlier` select, or else this one."""

    earlier: tuple[str, ...] = ()

    def command(self, node: str) -> list[str]:
        return ["env", f"--chdir={self.root}", *self.earlier, *super().command(node)]


def work(nodes: Nodes, folder: str) -> None:
    for number in range(5):
        for node in nodes.names:
            assert nodes.put(node, f"{folder}/{number}", node.encode()).status in (200, 201)


def contents(folder: Path, pattern: str) -> dict[Path, bytes]:
    """Return the content of each matching file, except SQLite's shared memory, which even a reader rebuilds."""
    files = (file for file in folder.glob(pattern) if file.is_file() and file.suffix != ".db-shm")
    return {file.relative_to(folder): file.read_bytes() for file in files}


@pytest.mark.deep
@pytest.mark.parametrize(("commit", "has_passed"), [("5e121704", True), ("66f85f9b", True), ("2ea47b6b", False)])
def test_an_upgrade_keeps_the_earlier_traces_and_raises_no_alert(commit: str, has_passed: bool, tmp_path: Path) -> None:
    tree = ("env", f"PYTHONPATH={Commit(commit).tree()}")
    with running(Upgraded(tmp_path, 3, trace=True, preset=ADMINISTERED, more=CONTINUOUS, earlier=tree)) as nodes:
        work(nodes, "old")
        if has_passed:
            assert nodes.amberio("verify", "--json").json["status"] == "accepted"
        work(nodes, "old")
        for node in nodes.names:
            nodes.kill(node)  # so that events are left in the databases
        assert all(b'"schema":3' not in each for each in contents(tmp_path / "traces", "*.ndjson").values())
        earlier = contents(tmp_path / "traces", "*.ndjson*")
        nodes.earlier = ()
        nodes.start(*nodes.names)
        nodes.wait_for("healthy")

        assert "upgraded" in nodes.amberio("verify", "--json").json["reasons"][0]
        work(nodes, "old")
        work(nodes, "new")
        verdict = nodes.amberio("verify", "--json").json
        assert verdict["status"] == "accepted" and verdict["events"] and verdict["skipped"], verdict
        assert nodes.total("verification_restarts_total") == nodes.total("verification_refusals") == 0
        assert nodes.request("GET /_admin/v1/cluster").json["problems"] == []
    moved = {Path(file.name): content for file, content in contents(tmp_path / "traces", "*.schema-1/*").items()}
    assert earlier and all(moved[name].startswith(content) for name, content in earlier.items())


@pytest.mark.deep
def test_an_exported_run_records_its_specs_and_a_later_trace_stops_its_node(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, trace=True, preset=ADMINISTERED)) as nodes:
        work(nodes, "a")
        assert nodes.amberio("verify", "--out", str(tmp_path / "run")).code == 0
        described = json.loads((tmp_path / "run/run.json").read_bytes())
        assert (described["release"], described["specs"]["manifest"]) == (release(), "register/manifest.toml")

        nodes.kill("n1")
        trace = tmp_path / "traces/n1.1.ndjson"
        trace.write_text(trace.read_text().replace(f'"schema":{SCHEMA}', f'"schema":{SCHEMA + 1}') + '{"torn')
        before = contents(tmp_path / "traces", "*"), contents(nodes.disk("n1"), "**/*")
        ended = subprocess.run(nodes.command("n1"), capture_output=True, text=True, timeout=60, check=False)
        assert ended.returncode == 2 and "is from a later release" in ended.stderr
        assert (contents(tmp_path / "traces", "*"), contents(nodes.disk("n1"), "**/*")) == before
