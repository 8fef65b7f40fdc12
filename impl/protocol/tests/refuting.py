"""Runs state machines: on the real code, and on code with a deliberate bug, which they must catch.

`integration/harness/test_machines.py` runs them on the mutants of the harness.
"""

from collections.abc import Callable
from importlib import import_module
from typing import Final

import pytest
from hypothesis import Phase, settings
from hypothesis.errors import Flaky
from hypothesis.stateful import RuleBasedStateMachine, run_state_machine_as_test

Machine = Callable[[], RuleBasedStateMachine]
FIRST_FAILURE: Final = settings(
    deadline=None, derandomize=True, database=None, phases=(Phase.generate,), report_multiple_bugs=False
)
"""Settings with which Hypothesis uses a fixed seed, and stops at the first failure without shrinking it."""


def walk(machine: Machine, examples: int, steps: int) -> None:
    """Let Hypothesis run the machine, up to `steps` rules per example; raises whatever the machine finds."""
    run_state_machine_as_test(
        machine,  # type: ignore[arg-type]  # a class or any other factory, it says
        settings=settings(max_examples=examples, stateful_step_count=steps, deadline=None),
    )


def assert_refuted(machine: Machine, examples: int, steps: int) -> None:
    """Assert that a state machine finds an error in the code under test.

    `examples` is the maximum number of runs. It should be several times the number usually needed, because runs can
    differ between calls: Hypothesis may also draw from the constants of imported modules.
    """
    same_walks = settings(FIRST_FAILURE, max_examples=examples, stateful_step_count=steps)
    # Flaky: threads were scheduled differently when Hypothesis retried; correct code never gets here
    with pytest.raises((AssertionError, Flaky)):
        run_state_machine_as_test(machine, settings=same_walks)  # type: ignore[arg-type]


def is_refuted(module: str, machine: str, examples: int, steps: int) -> bool:
    """Import a state machine by name, and return whether it finds an error.

    This is `assert_refuted` for a process that imports the machine together with a deliberate bug.
    """
    try:
        assert_refuted(getattr(import_module(module), machine), examples, steps)
    except pytest.fail.Exception:
        return False
    return True


def is_falsified(module: str, test: str) -> bool:
    """Import a Hypothesis property by name, run it, and return whether one of its assertions fails.

    Call this function in a process of its own, because it replaces the default settings of Hypothesis.
    """
    settings.register_profile("first-failure", FIRST_FAILURE)
    settings.load_profile("first-failure")
    try:
        getattr(import_module(module), test)()
    except AssertionError:
        return True
    return False
