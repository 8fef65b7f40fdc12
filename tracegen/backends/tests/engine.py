"""A Docker engine for tests: a running one, or dockerd started by the test where that is allowed."""

import subprocess
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
START_S = 120.0


def need_docker() -> None:
    """Skip the test, with the reason, if there is no engine."""
    if reason := _why_no_engine():
        pytest.skip(f"no containers: {reason}")


@cache
def _why_no_engine() -> str:
    done = subprocess.run([ROOT / "ci" / "docker-engine"], capture_output=True, text=True, timeout=START_S, check=False)
    return (done.stdout.strip() or done.stderr.strip()) if done.returncode else ""
