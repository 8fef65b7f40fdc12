"""One simulated node under a Hypothesis state machine. A failure is shrunk, and printed as a test."""

import random
import tempfile
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from hypothesis import HealthCheck, note, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.sequences.driver import Driver
from tracegen.amberio.sequences.features import FEATURES, Setup
from tracegen.amberio.sequences.generator import Generator
from tracegen.amberio.sequences.system import simulated_deployment
from tracegen.amberio.sequences.workload import as_test
from tracegen.core.history import Recorder, RunClock
from tracegen.core.run_paths import IN_MEMORY, RunPaths
from tracegen.core.workload import RunContext

pytestmark = pytest.mark.gate


class OneNode(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.cleanup = ExitStack()
        self.uses = Counter[bytes]()
        self.is_consistent = False

    @initialize(switches=st.fixed_dictionaries({name: st.booleans() for name in FEATURES}))
    def start(self, switches: dict[str, bool]) -> None:
        setup = Setup(1, 1, tuple(filter(switches.get, switches))).permitted()
        paths = RunPaths(Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(dir=IN_MEMORY))))
        paths.make()
        self.sim = self.cleanup.enter_context(simulation(setup.seed))
        recorder = self.cleanup.enter_context(closing(Recorder(paths.history, RunClock(self.sim.loop.time))))
        deployment = simulated_deployment(setup, self.sim, paths)
        self.driver = Driver(setup, deployment, RunContext(deployment.cluster, recorder, paths))
        self.generator = Generator(setup)
        self.cleanup.callback(lambda: note(as_test(setup, self.driver.taken)))
        self.sim.run(deployment.cluster.start())

    @rule(choices=st.binary(min_size=4, max_size=4))
    def step(self, choices: bytes) -> None:
        """Take a random step. No two steps get the same seed, although Hypothesis often repeats its choices.

        The generator relies on random names being new, such as that of a master key which a step abandons for good.
        """
        self.is_consistent = False
        self.uses[choices] += 1
        rng = random.Random(choices * self.uses[choices])
        self.sim.run(self.driver.take(self.generator.steps(self.driver.state, rng)))
        assert not self.sim.loop.errors
        self.is_consistent = True

    def teardown(self) -> None:
        with self.cleanup:
            if self.is_consistent:
                self.sim.run(self.driver.finish())


OPTIONS = settings(stateful_step_count=100, suppress_health_check=list(HealthCheck))


@pytest.mark.deep
def test_a_node_does_what_the_model_says(is_small: bool) -> None:
    run_state_machine_as_test(OneNode, settings=settings(OPTIONS, max_examples=5 if is_small else 500))
