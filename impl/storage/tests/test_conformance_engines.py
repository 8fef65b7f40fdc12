"""Every engine of `impl/storage/engines.py` matches the model in `model.py`, despite disk faults.

Faults are injected by `power.py`, which intercepts SQLite and the `Disk` interface. `tracegen sim --target crash`
intercepts every system call.
"""

import shutil
import tempfile
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final, get_args

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from impl.base.errors import AmberioError, Damaged
from impl.protocol.tests.refuting import walk
from impl.storage.engine import Batch
from impl.storage.engines import ENGINES, EngineOptions, open_engine
from impl.storage.memory import MemoryQuota
from impl.storage.tests.engines import QUICK
from impl.storage.tests.model import Model, batches, query_results
from impl.storage.tests.power import PoweredFiles, Trouble

pytestmark = pytest.mark.deep

TROUBLES: Final = get_args(Trouble)
Action = Batch | str
"""A commit, a "checkpoint", or a "restart"."""
actions = st.one_of(batches(), batches(), batches(), st.sampled_from(("checkpoint", "restart")))


class EngineMachine(RuleBasedStateMachine):
    """One data directory, the engine that has it open, and the model of what was acknowledged."""

    def __init__(self, name: str = "files") -> None:
        super().__init__()
        self.name = name
        self.directory = Path(tempfile.mkdtemp(dir=QUICK))
        self.disk = PoweredFiles(self.directory)
        self.model = Model()
        self.open()

    def teardown(self) -> None:
        self.abandon()
        self.disk.close()
        shutil.rmtree(self.directory)

    @rule(action=actions)
    def act(self, action: Action) -> None:
        if isinstance(action, Batch):
            batch = self.model.numbered(action)
            self.engine.commit(batch)
            if not self.disk.is_dead:
                self.model = self.model.after(batch)
        elif action == "checkpoint":
            self.engine.checkpoint()
        else:
            self.view.close()
            self.engine.close()
            if not self.disk.is_dead:
                self.open()

    @rule(
        asked=st.lists(actions, min_size=1, max_size=4),
        trouble=st.sampled_from(TROUBLES),
        after_writes=st.integers(0, 24),
        seed=st.integers(0, 999),
    )
    def run_into_trouble(self, asked: list[Action], trouble: Trouble, after_writes: int, seed: int) -> None:
        """Inject a fault, and check that acknowledged commits survive and that an interrupted commit is atomic."""
        self.disk.inject(trouble, after_writes, seed)
        possible = []
        for action in asked:
            possible = [self.model.after(self.model.numbered(action))] if isinstance(action, Batch) else []
            try:
                self.act(action)
            except AmberioError:
                assert self.disk.has_taken_effect, "only trouble makes an engine fail"
                break
            if self.disk.is_dead:
                break
            possible = []
        self.has_taken_effect = self.disk.has_taken_effect
        self.abandon()
        self.disk.start_again()
        try:
            self.open()
        except Damaged as error:
            raise AssertionError("what a crash leaves is not damage") from error
        found = query_results(self.engine, self.view)
        if ENGINES[self.name].is_durable:
            self.model = next((model for model in possible if model.query_results() == found), self.model)
        assert found == self.model.query_results()

    @invariant()
    def matches_the_model(self) -> None:
        assert query_results(self.engine, self.view) == self.model.query_results()

    def open(self) -> None:
        self.engine = open_engine(self.name, self.directory, EngineOptions(self.disk, MemoryQuota(1 << 30)))
        self.view = self.engine.open_view()
        if not ENGINES[self.name].is_durable:
            self.model = Model()  # all of it: an engine that forgets must not seem to remember

    def abandon(self) -> None:
        with suppress(AmberioError):
            self.view.close()
        self.engine.abandon()


@pytest.mark.parametrize("name", ENGINES)
def test_an_engine_matches_the_model_over_restarts_kills_and_power_cuts(name: str, is_small: bool) -> None:
    walk(partial(EngineMachine, name), examples=3 if is_small else 25, steps=15)


@pytest.mark.parametrize("trouble", TROUBLES)
@pytest.mark.parametrize("name", [name for name, kind in ENGINES.items() if kind.is_durable])
@settings(max_examples=2, phases=[Phase.generate])
@given(three=st.lists(batches().filter(lambda batch: len(batch.puts) > 1), min_size=3, max_size=3))
def test_a_fault_at_any_write_of_a_workload_loses_no_acknowledged_commit(
    name: str, trouble: Trouble, three: list[Batch]
) -> None:
    asked: list[Action] = [three[0], "checkpoint", three[1], Batch(gone=[three[0].puts[0].path]), "restart", three[2]]
    for after_writes in count():
        machine = EngineMachine(name)
        try:
            machine.run_into_trouble(asked, trouble, after_writes, seed=after_writes)
        finally:
            machine.teardown()
        if not machine.has_taken_effect:
            break
    assert after_writes > len(asked), "the disk must see the engine's writes"
