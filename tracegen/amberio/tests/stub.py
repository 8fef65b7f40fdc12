"""A cluster of stub nodes (stub_node.py) for one test."""

import sys
from contextlib import AbstractAsyncContextManager
from pathlib import Path

from tracegen.amberio.scenarios.scenario import NO_ORIGIN, AmberioScenario, ClusterShape, OriginShape
from tracegen.amberio.system import Amberio
from tracegen.backends.process import ProcessCluster
from tracegen.core.run_paths import RunPaths
from tracegen.systems.tests.support import running

STUB = (sys.executable, str(Path(__file__).parent / "stub_node.py"))


def stub_system(scenario: AmberioScenario, run_paths: RunPaths) -> Amberio:
    """Return Amberio's plug-in, configured to run stubs in place of real nodes."""
    system = Amberio.with_mutants()
    system.program = STUB
    system.configure(scenario, "process", run_paths, lambda _: None)
    return system


def stub_cluster(
    root: Path, nodes: int = 2, *, keep: bool = False, origin: OriginShape = NO_ORIGIN
) -> AbstractAsyncContextManager[ProcessCluster]:
    scenario = AmberioScenario(
        "stubs", "description", cluster=ClusterShape(nodes, nodes, nodes // 2 + 1), origin=origin
    )
    return running(ProcessCluster(stub_system(scenario, RunPaths(root)), RunPaths(root), keep=keep))
