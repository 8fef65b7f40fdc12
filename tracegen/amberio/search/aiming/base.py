"""Repeats a failed run on the revision from which a change began, to tell whether the change has caused the failure."""

import io
import os
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Final, Literal, NamedTuple

from tracegen.amberio.mutants.catalogue import SOURCES
from tracegen.amberio.search.aiming.change import git

REPLAY_S_MAX: Final = 600
UNKNOWN_CAUSE: Final = "it is not known whether the change caused this"
_FAILED: Final = 7
_PROGRAM: Final = f"""
import runpy, sys
(test,) = (value for name, value in runpy.run_path(sys.argv[1]).items() if name.startswith("test_"))
try:
    test()
except AssertionError as error:
    print(error)
    sys.exit({_FAILED})
"""
"""The program that runs a regression test. It uses nothing of ours, so that it works on any revision."""


class OnBase(NamedTuple):
    """The result of a failed run's test on the base revision.

    Attributes:
        result: Whether the test "passes" there, or fails with the "same" message. Otherwise it is "unknown" whether
            the change has caused the failure.
        text: A sentence for the user.
    """

    result: Literal["passes", "same", "unknown"]
    text: str


def export(root: Path, commit: str, directory: Path) -> None:
    """Write a commit's server, harness and specs from the checkout `root` into a directory, ready to be imported."""
    packed = git(root, "archive", "--format=zip", "-0", commit, "impl", "tracegen", "checker", "spec")
    with zipfile.ZipFile(io.BytesIO(packed)) as archive:
        archive.extractall(directory)
    (directory / "amberio_spec").symlink_to("spec")


def replay_on_base(test: Path, failure: str, tree: Path, name: str) -> OnBase:
    """Run a regression test with the code in the exported `tree`, and compare the result with that of the change.

    Args:
        failure: The message with which the test fails with the change.
        name: The name of the base revision, for messages.
    """
    command, environment = [sys.executable, "-c", _PROGRAM, str(test.resolve())], os.environ | {"PYTHONPATH": str(tree)}
    try:
        done = subprocess.run(command, cwd=tree, env=environment, capture_output=True, text=True, timeout=REPLAY_S_MAX)
    except subprocess.TimeoutExpired:
        return OnBase("unknown", f"{UNKNOWN_CAUSE}: on {name}, the run did not end within {REPLAY_S_MAX} s")
    if done.returncode == 0:
        return OnBase("passes", f"the change caused this: the same run passes on {name}")
    # A similar message does not suffice, because an old bug could then hide a new one with the same kind of symptom.
    if done.returncode == _FAILED and done.stdout.replace(str(tree), str(SOURCES)).strip() == failure.strip():
        return OnBase("same", f"the change did not cause this: the same run fails in the same way on {name}")
    last_line = (done.stdout if done.returncode == _FAILED else done.stderr).strip().rpartition("\n")[2]
    return OnBase("unknown", f"{UNKNOWN_CAUSE}: on {name}, the run ends with {last_line.strip():.200}")
