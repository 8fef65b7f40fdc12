"""Each of our manifests has only the gaps that the file of waivers beside it justifies (docs/verify/trace-modules.md).

The runs are deterministic. Those of the gate are also sequential scripts, so that the server's timing cannot change
their gaps. If a change of timing opens a gap in another run, choose a run that closes it.
"""

import tomllib
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from checker.audit.manifests import audit_runs
from checker.replay.session import Session
from checker.replay.variation.gaps import read_waivers
from checker.support.resources import specs
from checker.verify import Options
from integration.traces.audits import scripted
from integration.traces.forgeries import CLUSTER
from integration.traces.healing_traces import healing_traces
from integration.traces.recombination import write
from integration.traces.tiering_traces import tiering_traces
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.subsystems.crash.log_recovery import trace_recoveries
from tracegen.amberio.targets.table import TARGETS
from tracegen.core.run_paths import RunPaths

Run = Callable[[Path], Path]
"""A function that writes a run or a log into an empty folder, and returns the path to audit."""


def simulated(target: str, scenario: str = "", seed: int = 1) -> Run:
    def run(folder: Path) -> Path:
        assert TARGETS[target].simulate(Case(seed, target, scenario), RunPaths(folder)).found == ()
        return folder

    return run


def incidents(*names: str) -> list[Run]:
    return [simulated("incidents", each) for each in names]


def handwritten(folder: Path) -> Path:
    return write(folder, [(each.path, each.behaviour()) for each in (*tiering_traces(), *healing_traces())], CLUSTER)


def recoveries(folder: Path) -> Path:
    (log := folder / "recovery.ndjson").write_bytes(trace_recoveries(2))
    return log


def beginning(whole: Run, name: str, lines: int) -> Run:
    """Return the first lines of one log of a run, for a spec whose replay is slow."""

    def run(folder: Path) -> Path:
        log = whole(folder) / name
        log.write_text("".join(log.read_text().splitlines(keepends=True)[:lines]))
        return log

    return run


RUNS: Final[Mapping[str, Sequence[Run]]] = {
    "cache/manifest": [
        scripted.revalidation,
        beginning(simulated("cluster:cache", "shared-origin"), "cache.ndjson", 1500),
    ],
    "cache/pages": incidents("import-is-read-in-ranges"),
    "handover/manifest": incidents("slots-move-between-disks"),
    "logtiering/manifest": [scripted.log_tier, beginning(simulated("log-tier", seed=5), "log.ndjson", 1000)],
    "logtiering/recovery": [recoveries],
    "membership/manifest": [handwritten, *incidents("disk-is-swapped-during-a-move")],
    "order/manifest": incidents("changes-wait"),
    "pin/manifest": [scripted.pin, beginning(simulated("cluster:cache", "shared-pins", seed=4), "cache.ndjson", 1500)],
    "recovery/checkpoint": [
        scripted.checkpoint,
        simulated("incidents", "checkpoint-moves", seed=3),
        *incidents("checkpoint-is-kept-whole", "replaced-site", "outdated-checkpoint-is-replaced"),
    ],
    "recovery/fence": incidents("replaced-site", "replaced-site-restarts", "old-checkpoint-is-recovered"),
    "register/manifest": [handwritten, simulated("cluster:lookups"), *incidents("flush-is-late")],
    "retention/manifest": [*incidents("clock-jumps"), simulated("model-cluster", "locality,object_lock,versioning")],
    "striping/manifest": [
        scripted.collection,
        *incidents("shards-are-misplaced", "two-of-six-disks-are-lost", "leaving-holder-is-down"),
        simulated("cluster", "stripes-collected-early"),
    ],
    "tiering/lookup": incidents("lookup-comes-late", "origin-is-indexed"),
    "upgrade/manifest": [simulated("cluster", "finalize-under-faults")],
    "volume/manifest": [simulated("volumes", seed=3)],
}
IN_GATE: Final = ("cache/pages",)
session: Final = cache(Session)


def test_every_manifest_is_audited() -> None:
    manifests = (path for path in specs().rglob("*.toml") if "event" in tomllib.loads(path.read_text()))
    assert {str(path.relative_to(specs()).with_suffix("")) for path in manifests} == RUNS.keys()


@pytest.mark.parametrize(
    "name", [pytest.param(each, marks=pytest.mark.gate if each in IN_GATE else pytest.mark.deep) for each in RUNS]
)
def test_each_gap_of_a_manifest_has_a_waiver(name: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    """A manifest that extends another inherits its waivers."""
    file = specs() / f"{name}.toml"
    base = file.parent / tomllib.loads(file.read_text()).get("extends", file.name)
    waivers = read_waivers(each.with_suffix(".waivers.toml") for each in (base, file))
    runs = [run(tmp_path_factory.mktemp("run")) for run in RUNS[name]]
    verdict = audit_runs(runs, waivers, Options(file, timeout_s=600, session=session()))
    assert verdict.status == "accepted", "\n".join(
        [*(each.explanation for each in verdict.anomalies), *verdict.reasons]
    )
