"""The verdict and the history of a finished run."""

import subprocess
from pathlib import Path

import msgspec

from checker.systems.amberio.operations import ObjectOperation, read_operations
from checker.verdict import Verdict
from integration.traces.recombination import BIN, ROOT
from tracegen.core.run_paths import RunPaths

TIMEOUT_S = 400


def verified(run: Path) -> Verdict:
    """Run `checker verify` on a run's directory and return the verdict, whether or not the run is accepted."""
    command = [str(BIN / "checker"), "verify", str(run), "--json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, cwd=ROOT)
    return msgspec.json.decode(done.stdout, type=Verdict)


def history(run: Path) -> list[ObjectOperation]:
    return read_operations(RunPaths(run).history)
