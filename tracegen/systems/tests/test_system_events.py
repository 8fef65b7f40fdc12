"""The logs of a system with a manifest are read or converted at each check, and its spec has a say in the verdict."""

import asyncio
import shutil
from pathlib import Path

import pytest

from checker.verify import Options, verify
from tracegen.core.run_paths import RunPaths
from tracegen.search.replay import check_again
from tracegen.systems.loading import TOY, load
from tracegen.systems.tests.support import run_system

EVENTS = r"""
[[events]]
pattern = '^stored (?P<value>\d+) at'
event = '{"event": "Store", "value": {{ value }}, "last": {{ value }} }'
"""
SPEC = r"""---- MODULE Toy ----
EXTENDS Integers
VARIABLE last
Init == last = 0
Store(value) == GUARD /\ last' = value
====
"""
MANIFEST = """
name = "toy"
canary = [{ event = "Store", field = "last" }]
log.event = "event"
spec = { module = "Toy", observe = { last = "last" } }
event.Store = { action = "Store(e.value)", fields = { value = "value", last = "value" } }
"""


@pytest.mark.deep
@pytest.mark.parametrize(("guard", "status"), [("value # last", "accepted"), ("last = 0", "refused")])
def test_a_correct_history_is_accepted_only_if_the_spec_allows_the_log(guard: str, status: str, tmp_path: Path) -> None:
    shutil.copy(TOY / "server.py", tmp_path)
    (tmp_path / "system.toml").write_text(f'manifest = "toy.toml"\n{(TOY / "system.toml").read_text()}{EVENTS}')
    (tmp_path / "Toy.tla").write_text(SPEC.replace("GUARD", guard))
    (tmp_path / "toy.toml").write_text(MANIFEST)
    run_paths = RunPaths(tmp_path / "run")
    verdict = run_system(load(str(tmp_path)), run_paths, faults=["kill"], fault_s=0.3)
    assert (verdict.status, verdict.check("trace").status, verdict.reasons) == (status, status, [])
    assert verdict.events > 1
    assert (guard in run_paths.html.read_text()) == (status == "refused")
    events = run_paths.traces / "n1.ndjson"
    converted = events.read_text()
    assert [bool(line) for line in converted.splitlines()] == [
        line.startswith("stored") for line in run_paths.log("n1").read_text().splitlines()
    ][: converted.count("\n")]
    events.write_text('{"event": "Stale"}\n')
    assert asyncio.run(check_again(run_paths, load(str(tmp_path)))).now == status
    assert events.read_text() == converted
    assert verify(run_paths.root, Options(tmp_path / "toy.toml")).status == status


@pytest.mark.deep
def test_a_manifest_may_read_the_raw_logs_and_a_refusal_names_their_line(tmp_path: Path) -> None:
    as_text, as_json = r'b"stored %s at %s\n"', r"""b'{"event": "Store", "value": 1, "last": 1, "text": "%s %s"}\n'"""
    (tmp_path / "server.py").write_text((TOY / "server.py").read_text().replace(as_text, as_json))
    (tmp_path / "system.toml").write_text(f'manifest = "toy.toml"\n{(TOY / "system.toml").read_text()}')
    (tmp_path / "Toy.tla").write_text(SPEC.replace("GUARD", "last = 0"))
    (tmp_path / "toy.toml").write_text(f'log.files = "logs/n1.log"\n{MANIFEST}')
    run_paths = RunPaths(tmp_path / "run")
    verdict = run_system(load(str(tmp_path)), run_paths, faults=["pause"], fault_s=0.3)
    for each in (verdict, verify(run_paths.root, Options(tmp_path / "toy.toml"))):
        assert [(event.file, event.line) for event in each.refused_events] == [(str(run_paths.log("n1")), 2)]
    assert asyncio.run(check_again(run_paths, load(str(tmp_path)))).now == "refused"
