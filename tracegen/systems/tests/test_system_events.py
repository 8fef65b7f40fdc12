"""The logs of a system with a manifest become events, and its spec has a say in the verdict."""

import shutil
from pathlib import Path

import pytest

from tracegen.core.run_paths import RunPaths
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
