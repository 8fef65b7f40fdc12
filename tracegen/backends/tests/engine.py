"""A Docker engine for tests: a running one, or dockerd started by the test where that is allowed."""

import subprocess
from functools import cache
from pathlib import Path

import pytest

from tracegen.backends.docker.engine import connect
from tracegen.backends.docker.images import Images, images
from tracegen.core.errors import HarnessError

ROOT = Path(__file__).resolve().parents[3]
START_S = 120.0


def need_docker() -> None:
    """Skip the test, with the reason, if there is no engine."""
    if reason := _why_no_engine():
        pytest.skip(f"no containers: {reason}")


def need_engine() -> Images:
    """Return the images for a run, built from this checkout. Skip the test if Docker or the images are unavailable."""
    need_docker()
    found = _images()
    if isinstance(found, Images):
        return found
    pytest.skip(f"no containers: {found}")


@cache
def _why_no_engine() -> str:
    done = subprocess.run([ROOT / "ci" / "docker-engine"], capture_output=True, text=True, timeout=START_S, check=False)
    return (done.stdout.strip() or done.stderr.strip()) if done.returncode else ""


@cache
def _images() -> Images | str:
    """Build the images once, and return them, or the error message if that fails."""
    try:
        return images(connect(), lambda _: None)
    except HarnessError as error:
        return str(error)
