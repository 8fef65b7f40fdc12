"""A cluster of stub nodes (stub_node.py) for one test."""

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import ClusterShape
from tracegen.systems.amberio.process_cluster import ProcessCluster

STUB = (sys.executable, str(Path(__file__).parent / "stub_node.py"))


@asynccontextmanager
async def stub_cluster(root: Path, nodes: int = 2, *, keep: bool = False) -> AsyncIterator[ProcessCluster]:
    """The cluster runs for the duration of the block."""
    cluster = ProcessCluster(RunPaths(root), ClusterShape(nodes, nodes, nodes // 2 + 1), keep=keep, command=STUB)
    try:
        await cluster.start()
        yield cluster
    finally:
        await cluster.stop()
