"""The session guarantees, and long fork."""

from itertools import combinations
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from checker.history import Check, History, Operation, check_history, find_model
from checker.history.models.sessions import SessionGuarantee

VIOLATIONS = {
    "read-your-writes": "a write x 1; a write x 2; a read x 1",
    "monotonic-reads": "a write x 1; a write x 2; b read x 2; b read x 1",
    "monotonic-writes": "a write x 1; a write y 1; b read y 1; b read x -",
    "writes-follow-reads": "a write x 1; b read x 1; b write y 1; c read y 1; c read x -",
}


def operation(number: int, client: str, function: str, key: str, value: Any) -> Operation:
    values = {"result" if function == "read" else "argument": value}
    values |= {"invoke_us": 2 * number, "return_us": 2 * number + 1}
    return Operation(id=number, client=client, function=function, key=key, outcome="ok", **values)


def checked(model: str, script: str) -> Check:
    steps = (step.split() for step in script.split(";"))
    operations = [
        operation(number, client, function, key, None if value == "-" else int(value))
        for number, (client, function, key, value) in enumerate(steps)
    ]
    return check_history(find_model(model), History(operations))


@pytest.mark.parametrize("broken", VIOLATIONS)
def test_a_violation_is_named_and_refused_only_by_its_own_guarantee(broken: str) -> None:
    """Across keys, only monotonic reads make a second read know what the first has."""
    found = checked("session", VIOLATIONS[broken])
    assert found.anomaly_counts == {broken: 1} and len(found.anomalies[0].witness) == VIOLATIONS[broken].count(";") + 1
    assert checked(f"session:{','.join(VIOLATIONS.keys() - {broken})}", VIOLATIONS[broken]).status == "accepted"


def test_all_sessions_must_agree_on_the_order_of_a_keys_writes() -> None:
    script = "a write x 1; b write x 2; c read x 1; c read x 2; d read x {}; d read x {}"
    assert [checked("session", script.format(*order)).status for order in ("12", "21")] == ["accepted", "refused"]


def test_a_session_has_one_operation_at_a_time() -> None:
    overlapping = [operation(1, "a", "write", "x", value) for value in (1, 2)]
    assert "overlap" in check_history(find_model("session"), History(overlapping)).reasons[0]


def replicated(random: Random, kept: set[str]) -> list[Operation]:
    """Return a random history of a replicated store that keeps the session guarantees in `kept` (Terry et al.).

    Each operation goes to a random replica, which first learns the writes that those guarantees require.
    """
    writes: list[tuple[str, set[int]]] = []
    replicas: list[set[int]] = [set() for _ in range(3)]
    written: dict[str, set[int]] = {client: set() for client in "abc"}
    read: dict[str, set[int]] = {client: set() for client in "abc"}
    operations = []
    for number in range(30):
        client, key, known = random.choice("abc"), random.choice("xy"), random.choice(replicas)
        if random.random() < 0.2:
            known |= random.choice(replicas)
        if random.random() < 0.4:
            before = written[client] if "monotonic-writes" in kept else set()
            before = before | (read[client] if "writes-follow-reads" in kept else set())
            known |= {len(writes)}.union(before, *(writes[each][1] for each in before))
            written[client].add(len(writes))
            operations.append(operation(number, client, "write", key, len(writes)))
            writes.append((key, before.union(*(writes[each][1] for each in before))))
        else:
            needed = written[client] if "read-your-writes" in kept else set()
            needed = needed | (read[client] if "monotonic-reads" in kept else set())
            known |= needed.union(*(writes[each][1] for each in needed))
            value = max((each for each in known if writes[each][0] == key), default=None)
            read[client] |= {value} if value is not None else set()
            operations.append(operation(number, client, "read", key, value))
    return operations


SUBSETS = [set(each) for size in range(1, 5) for each in combinations(map(str, SessionGuarantee), size)]


@settings(max_examples=500)
@given(st.integers(0, 9999), st.sampled_from(SUBSETS))
def test_a_system_is_never_refused_for_the_guarantees_that_it_keeps(seed: int, kept: set[str]) -> None:
    check = check_history(find_model(f"session:{','.join(kept)}"), History(replicated(Random(seed), kept)))
    assert check.anomalies == [] and not any("raised" in reason for reason in check.reasons)


@pytest.mark.parametrize("lacking", VIOLATIONS)
def test_a_system_without_a_guarantee_is_soon_refused(lacking: str) -> None:
    histories = (History(replicated(Random(seed), VIOLATIONS.keys() - {lacking})) for seed in range(5000))
    assert any(lacking in check_history(find_model("session"), each).anomaly_counts for each in histories)


@pytest.mark.parametrize("model", ["long-fork", "rw-register:snapshot-isolation"])
@pytest.mark.parametrize(("last", "status"), [((None, 1), "refused"), ((1, 1), "accepted")])
def test_two_reads_must_not_see_two_writes_in_opposite_orders(model: str, last: Any, status: str) -> None:
    def transaction(number: int, *steps: list[object]) -> Operation:
        asked = [[kind, key, value if kind == "write" else None] for kind, key, value in steps]
        times: dict[str, Any] = {"invoke_us": 0, "return_us": 1}
        return Operation(id=number, client="", function="txn", argument=asked, result=[*steps], outcome="ok", **times)

    history = [transaction(0, ["write", "x", 1]), transaction(1, ["write", "y", 1])]
    history += (transaction(n, ["read", "x", x], ["read", "y", y]) for n, (x, y) in enumerate(((1, None), last), 2))
    assert check_history(find_model(model), History(history)).status == status
