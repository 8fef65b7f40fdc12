"""Any plug-in has what Amberio has: scenario files, overlapping faults and replay. Shown on the toy."""

from pathlib import Path

import pytest

from checker.history import read_history
from tracegen.systems.tests.test_systems import tracegen

pytestmark = pytest.mark.gate

OVERLAP = """
name = "overlap"
description = "A node is killed while another one is paused."
system = "toy"
duration_s = 1.0
options.reads = "forwarded"
clients = { workload = "register", rate_per_s = 400 }
faults = [
    { nemesis = "pause", target = "n2", at_s = 0.2, for_s = 0.7 },
    { nemesis = "kill", target = "n3", at_s = 0.4, for_s = 0.2, when = "mid_write" },
]
"""


@pytest.fixture(autouse=True)
def with_the_scenario(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("overlap.toml").write_text(OVERLAP)


@pytest.mark.deep
def test_the_faults_of_a_file_overlap_and_so_do_those_of_its_replay() -> None:
    done = tracegen("run", "overlap.toml", "--out", "run")
    assert done.exit_code == 0, done.output
    for flags in ((), ("--check-only",)):
        unconfirmed = tracegen("replay", "run", *flags)
        assert unconfirmed.exit_code == 2 and "--system=toy --set=reads=forwarded" in unconfirmed.output
        replayed = tracegen("replay", "run", "--system=toy", "--set=reads=forwarded", *flags)
        assert "was accepted, is accepted" in replayed.output
    for directory in ("run", "run-again"):
        pause, kill = read_history(Path(directory)).faults
        assert (str(pause), str(kill)) == ("pause n2", "kill n3")
        assert pause.start_us < kill.start_us < (pause.end_us or 0)


def test_a_file_is_validated_against_its_system() -> None:
    Path("bad.toml").write_text(OVERLAP.replace('"n3"', '"n4"') + "cluster.factor = 3")
    output = tracegen("run", "bad.toml").output
    assert "faults[1].target is 'n4'" in output and "cluster is not a key here" in output
