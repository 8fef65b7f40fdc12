"""Short runs of plug-ins."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

from checker.verdict import Verdict
from tracegen.backends.process import ProcessCluster
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import System
from tracegen.runner.run import run
from tracegen.systems.loading import default_scenario


def run_system(system: System, run_paths: RunPaths, faults: Sequence[str] | None = None, **settings: Any) -> Verdict:
    """Run a system's default scenario, and return the verdict.

    Unless `duration_s` is given, the run ends when each fault has taken effect once.
    """
    settings.setdefault("duration_s", 0.0)
    return asyncio.run(run(system, default_scenario(system, faults, **settings), run_paths))


@asynccontextmanager
async def running(cluster: ProcessCluster) -> AsyncIterator[ProcessCluster]:
    """Start a cluster, yield it, and stop it after the block."""
    try:
        await cluster.start()
        yield cluster
    finally:
        await cluster.stop()
