"""The models against correct systems, and against a check that tries every order."""

from collections.abc import Callable, Sequence
from functools import partial
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from checker.history import Check, History, Operation, check_history, find_model
from checker.history.models.registers import CasRegister
from checker.history.sequential import SequentialModel
from checker.tests.history.reference import (
    LISTS,
    MUTEX,
    REGISTERS,
    SYSTEMS,
    as_registers,
    disturbed,
    has_order,
    has_snapshots,
    simulate,
    weak_database,
)

pytestmark = pytest.mark.gate

Oracle = Callable[[Sequence[Operation]], bool]
EXACT = [name for name in SYSTEMS if "register" in name and "rw" not in name] + [
    "kv",
    "set",
    "queue",
    "append:strict-serializable",
    "rw-register:strict-serializable",
]
ISOLATION: dict[str, Oracle] = {
    "append:serializable": partial(has_order, LISTS, state={}, real_time=False),
    "append:snapshot-isolation": has_snapshots,
}
BATCH = 10  # histories for each example: they cost less than Hypothesis takes to draw one
randoms = st.integers(0, 499).map(Random)


def checked(name: str, operations: Sequence[Operation]) -> Check:
    verdict = check_history(find_model(name.split()[0]), History(operations))
    assert not any("raised" in reason for reason in verdict.reasons), verdict.reasons
    return verdict


def agrees(name: str, history: Sequence[Operation], is_explained: Oracle) -> None:
    """Assert that the model `name` gives the same verdict as the brute-force oracle `is_explained`.

    Except for queues, each witness must also stay invalid when all other successful operations become unknown.
    """
    verdict = checked(name, history)
    assert (verdict.status != "refused") == is_explained(history), (verdict, history)
    for anomaly in verdict.anomalies if name != "queue" else ():  # a queue's witness relies on what nobody received
        forgotten = [
            each if each in anomaly.witness or each.outcome == "failed" else replace(each, outcome="unknown")
            for each in history
        ]
        assert not is_explained(forgotten), (anomaly, history)


@pytest.mark.parametrize("name", SYSTEMS)
@settings(max_examples=50)
@given(randoms, st.integers(1, 5), st.sampled_from([0, 0.1, 0.3]))
def test_a_correct_system_is_never_refused(name: str, random: Random, clients: int, unknown: float) -> None:
    assert checked(name, simulate(SYSTEMS[name], random, 60, clients=clients, unknown=unknown)).anomalies == []


@pytest.mark.parametrize("name", EXACT)
@settings(max_examples=100)
@given(randoms)
def test_a_history_is_refused_exactly_if_no_order_explains_it(name: str, random: Random) -> None:
    system = SYSTEMS[name]
    for _ in range(BATCH):
        agrees(name, disturbed(system, random), partial(has_order, system, state=system.initial))


@pytest.mark.parametrize("name", ISOLATION)
@settings(max_examples=50)
@given(randoms)
def test_transactions_are_refused_exactly_if_their_isolation_level_cannot_explain_them(
    name: str, random: Random
) -> None:
    for _ in range(BATCH):
        system = random.choice([LISTS, weak_database(random, snapshots=True), weak_database(random, snapshots=False)])
        agrees(name, simulate(system, random, 5, stale=random.choice([0, 0.3])), ISOLATION[name])


@settings(max_examples=100)
@given(randoms)
def test_strong_sessions_are_refused_exactly_if_no_order_that_respects_them_explains_the_history(
    random: Random,
) -> None:
    for model, system in [("append", LISTS), ("rw-register", REGISTERS)] * BATCH:
        name, history = f"{model}:strong-session-serializable", simulate(system, random, 6, clients=1, stale=0.3)
        agrees(name, history, partial(has_order, system, state={}, real_time=False, sessions=True))


@settings(max_examples=100)
@given(randoms)
def test_a_mutex_is_refused_exactly_if_no_order_explains_it(random: Random) -> None:
    for _ in range(BATCH):
        history = [replace(each, outcome="failed") if each.result else each for each in disturbed(MUTEX, random)]
        agrees("mutex", history, partial(has_order, MUTEX, state=False))


@settings(max_examples=100)
@given(randoms)
def test_chains_of_cas_and_the_general_search_agree_on_longer_histories(random: Random) -> None:
    history = sorted(simulate(SYSTEMS["cas-register"], random, 60, stale=0.06), key=lambda each: each.invoke_us)
    assert any(CasRegister().check(history)) == any(SequentialModel.check(CasRegister(), history))


@pytest.mark.deep
@pytest.mark.parametrize(
    ("snapshots", "kept", "broken"),
    [(True, "snapshot-isolation", "serializable"), (False, "read-committed", "snapshot-isolation")],
)
def test_a_database_passes_its_own_isolation_level_and_fails_the_next(snapshots: bool, kept: str, broken: str) -> None:
    history = simulate(weak_database(Random(1), snapshots=snapshots), Random(2), 1500)
    assert [checked(f"append:{level}", history).status for level in (kept, broken)] == ["accepted", "refused"]
    registers = list(map(as_registers, history))
    assert [checked(f"rw-register:{level}", registers).status for level in (kept, broken)] == ["accepted", "refused"]


@pytest.mark.parametrize("name", SYSTEMS)
def test_only_a_history_with_evidence_is_accepted(name: str) -> None:
    history = simulate(SYSTEMS[name], Random(1), 100)
    while name.startswith("queue:") and (history[-1].function, history[-1].outcome) != ("drain", "ok"):
        history.pop()
    unknown = [replace(each, outcome="unknown") for each in history]
    refused = [replace(each, outcome="failed") for each in history]
    unread = [each for each in history if each.function in ("write", "put", "add", "enqueue", "open", "transfer")]
    assert checked(name, history).status == "accepted"
    assert {checked(name, each).status for each in ([], unknown, refused, unread)} == {"unchecked"}


@pytest.mark.parametrize("name", SYSTEMS)
def test_a_system_that_forgets_is_refused_with_a_small_witness(name: str) -> None:
    verdict = checked(name, simulate(SYSTEMS[name], Random(1), 400, clients=2, unknown=0, stale=0.1))
    assert verdict.status == "refused"
    assert len(verdict.anomalies[0].witness) <= 6
