"""How the harness asks the checker for a verdict: a checker that does not answer has not accepted anything."""

import asyncio
import os
import sys
from pathlib import Path
from typing import Any

import pytest

from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner import checking

ACCEPTED = '{"checks": [{"name": "run"}]}'


def checker_is(monkeypatch: pytest.MonkeyPatch, folder: Path, script: str) -> None:
    """Run this shell script instead of the checker. The run directory is its argument $5."""
    program = folder / "checker"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))


@pytest.mark.parametrize("reaction", ["", "trap '' INT; "])
def test_a_checker_that_does_not_end_is_stopped_and_has_accepted_nothing(
    reaction: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checking, "TIMEOUT_S", 0.5)
    monkeypatch.setattr(checking, "STOP_S", 0.5)
    run_paths = RunPaths(tmp_path)
    run_paths.verdict.write_text(ACCEPTED)  # an earlier one
    checker_is(monkeypatch, tmp_path, f'{reaction}echo $$ > "$5/pid"; echo ready; exec sleep 600')
    start = asyncio.create_subprocess_exec

    async def start_and_wait(*command: str, **options: Any) -> asyncio.subprocess.Process:
        process = await start(*command, **options)
        assert process.stdout is not None and await process.stdout.readline()
        return process

    monkeypatch.setattr(asyncio, "create_subprocess_exec", start_and_wait)
    with pytest.raises(HarnessError, match=r"has no verdict on .* after 0\.5 s"):
        asyncio.run(checking.verify(run_paths))
    assert run_paths.verdict.read_text() == ACCEPTED
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)


def test_a_checker_that_crashes_has_accepted_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run_paths = RunPaths(tmp_path)
    run_paths.verdict.write_text(ACCEPTED)
    checker_is(monkeypatch, tmp_path, "echo out of memory; exit 0")
    with pytest.raises(HarnessError, match=r"left no verdict on [^$]*out of memory"):
        asyncio.run(checking.verify(run_paths))
