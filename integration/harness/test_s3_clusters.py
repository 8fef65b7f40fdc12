"""The plug-ins for MinIO, Garage and SeaweedFS start clusters, and show what docs/verify/stores.md says."""

import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from checker.history import read_history
from checker.verdict import RUN, Verdict
from integration.support.packages import from_conda_forge, need

pytestmark = pytest.mark.deep
ROOT = Path(__file__).parents[2]
PROGRAMS = {"minio": ("minio", "minio-server"), "garage": ("garage", "garage"), "seaweedfs": ("weed", "seaweedfs")}


def python(system: str, *arguments: object) -> str:
    path = f"{Path(from_conda_forge(*PROGRAMS[system])).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        [sys.executable, *map(str, arguments)], env={**os.environ, "PATH": path}, capture_output=True, text=True
    )
    assert done.stdout, done.stderr
    return done.stdout


def broken(system: str, runs: Path, *arguments: str) -> Verdict:
    output = python(system, "-m", "tracegen", "s3", "--break", system, "--runs", runs, "--no-tlc", "--json", *arguments)
    verdict = msgspec.json.decode(output, type=Verdict)
    assert verdict.check(RUN).status == "accepted", "each fault took effect, and the cluster recovered"
    return verdict


@pytest.mark.parametrize(
    ("system", "differs"), [("minio", "one-successor"), ("garage", "one-creator"), ("seaweedfs", "sorted-lists")]
)
def test_a_cluster_is_tested_under_its_faults(system: str, differs: str, tmp_path: Path) -> None:
    if system == "seaweedfs":
        need("redis-server")
    verdict = broken(system, tmp_path, "--clients", "8")
    assert {each.kind for each in read_history(Path(verdict.run)).faults} == {"kill", "pause", "partition"}
    assert differs in verdict.refused_by and verdict.check("whole-bodies").status == "accepted"
    assert verdict.setup and not verdict.setup.versions[system].startswith("unknown")


def test_seaweedfs_with_a_store_in_each_filer_serves_stale_reads(tmp_path: Path) -> None:
    """A stale read is a race, which the two brief partitions of a default run can miss."""
    load = ("--clients", "8", "--seconds", "90")
    verdict = broken("seaweedfs", tmp_path, "--set", "store=embedded", "--faults", "partition", *load)
    assert "read-after-write" in verdict.refused_by


def test_minio_denies_an_acknowledged_object_while_half_its_drives_are_unreachable(tmp_path: Path) -> None:
    output = python("minio", ROOT / "examples/minio/reproduce.py", tmp_path)
    assert [line.split()[-1] for line in output.splitlines()] == ["200", "404", "200"]
