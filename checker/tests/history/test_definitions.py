"""Each general model against its definition, by brute force. test_soundness.py has the linearizable registers and sets.

The definitions share no code with the models. Every comparison must meet both valid and invalid histories.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import combinations, permutations, product
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from checker.history import History, Operation, SequentialModel, check_history, find_model, sums, write_order
from checker.history.catalog import included_names
from checker.history.model import NO_EVIDENCE
from checker.history.models.sessions import SessionGuarantee
from checker.tests.history.reference import REGISTERS, SYSTEMS, disturbed, has_order, simulate, transact
from checker.tests.history.test_anomalies import call
from checker.tests.history.test_sessions import checked

pytestmark = pytest.mark.gate

Operations = Sequence[Operation]
Step = Callable[[Any, Operation], Iterable[Any]]
"""A function that yields each state which may follow an operation with its recorded result."""


def runs(step: Step, state: Any, left: Operations, must_precede: Callable[[Operation, Operation], bool]) -> bool:
    """Return whether `step` allows some order of all "ok" operations and any "unknown" ones."""
    certain = [each for each in left if each.outcome == "ok"]
    return not certain or any(
        runs(step, after, [other for other in left if other is not each], must_precede)
        for each in left
        if each.outcome != "failed" and not any(must_precede(other, each) for other in certain)
        for after in step(state, each)
    )


def in_time(one: Operation, other: Operation) -> bool:
    return one.latest_us < other.invoke_us


def in_session(one: Operation, other: Operation) -> bool:
    return one.client == other.client and one.invoke_us < other.invoke_us


def executed(lists: Any, steps: Any) -> tuple[Any, Any]:
    """Apply steps on lists or on registers. A register is the last value of its list."""
    return transact(lists, "", [["append" if kind == "write" else kind, key, value] for kind, key, value in steps])


def shown(model: str, steps: Any, results: Any) -> Any:
    return [
        [kind, key, value if kind != "read" else seen if model == "append" else seen[-1] if seen else None]
        for (kind, key, value), (_, _, seen) in zip(steps, results, strict=True)
    ]


def commit(model: str, level: str, commits: list[tuple[Operation | None, Any]], each: Operation) -> Iterator[Any]:
    """Yield the commits so far with one more, if the isolation level lets the transaction read what it did."""
    states, steps = [state for _, state in commits], each.argument
    if level.endswith("serializable"):
        views = states[-1:]
    elif level.endswith("snapshot-isolation"):
        own = [
            at for at, (other, _) in enumerate(commits) if other and other.outcome == "ok" and in_session(other, each)
        ]
        written = [key for kind, key, _ in steps if kind != "read"]
        views = states[own[-1] if own and "session" in level else 0 :]
        views = [old for old in views if all(old.get(key) == states[-1].get(key) for key in written)]
    else:
        views = []

    def is_committed(at: int) -> bool:
        is_own = any(kind != "read" and key == steps[at][1] for kind, key, _ in steps[:at])
        olds = states[-1:] if is_own else states
        return any(shown(model, steps, executed(old, steps)[1])[at] == each.result[at] for old in olds)

    if each.outcome == "unknown" or (
        all(map(is_committed, range(len(steps))))
        if level.endswith("read-committed")
        else any(shown(model, steps, executed(view, steps)[1]) == each.result for view in views)
    ):
        yield [*commits, (each, executed(states[-1], steps)[0])]


def is_isolated(model: str, level: str, history: Operations) -> bool:
    order = in_time if "strict" in level else in_session if "session" in level else lambda *_: False
    return runs(partial(commit, model, level), [(None, {})], history, order)


def transactions(model: str, random: Random) -> list[Operation]:
    """Return a few transactions of three clients, which read from old states. A long fork writes each key once."""
    states: list[Any] = [{}]
    history, free_us, unwritten = [], dict.fromkeys("abc", 0), [0, 1, 2]
    keys, stale, write = random.choice([2, 3]), random.random(), "append" if model == "append" else "write"
    for number in range(random.randint(3, 6)):
        steps: Any = [
            random.choice([[write, key, 4 * number + at], ["read", key, None]])
            for at, key in enumerate(random.choices(range(keys), k=random.randint(1, 3)))
        ]
        if model == "long-fork":
            steps = [["read", key, None] for key in random.sample(range(3), random.randint(2, 3))]
            steps = [["write", unwritten.pop(), 1]] if unwritten and random.random() < 0.6 else steps
        view = random.choice(states) if random.random() < stale else states[-1]
        view = {key: (random.choice(states) if random.random() < stale / 2 else view).get(key, []) for key in range(3)}
        outcome: Any = random.choice(["ok"] * 8 + ["unknown", "failed"])
        if outcome == "ok" or random.random() < 0.5:
            states.append(executed(states[-1], steps)[0])
        client = random.choice("abc")
        invoke_us = free_us[client] + random.randint(1, 2)
        free_us[client] = invoke_us + random.randrange(5)
        result = shown(model, steps, executed(view, steps)[1]) if outcome == "ok" else None
        fields: Any = {"argument": steps, "result": result, "invoke_us": invoke_us, "return_us": free_us[client]}
        history.append(Operation(id=number, client=client, function="txn", outcome=outcome, **fields))
    return history


def blind_writes(random: Random) -> list[Operation]:
    """Return concurrent transactions on registers whose reads leave the order of most writes open."""
    keys = [random.randrange(2) for _ in range(4)]
    steps = [[["write", key, value]] for value, key in enumerate(keys)]
    for _ in range(3):
        steps.append([["read", key, random.choice([at for at in range(4) if keys[at] == key])] for key in set(keys)])
    for number, own in enumerate(steps):
        own.append(["write", 2 + number, 0])
        if number > 3:
            own += (["read", 2 + other, 0] for other in range(4) if random.random() < 0.5)
    times: Any = {"outcome": "ok", "invoke_us": 0, "return_us": 1}
    return [Operation(id=n, client=str(n), function="txn", argument=s, result=s, **times) for n, s in enumerate(steps)]


def lock(expires: bool, state: tuple[int, bool, int], each: Operation) -> Iterator[Any]:
    granted, is_held, fence = state
    if each.function == "release":
        yield granted, is_held and each.argument != granted, fence
    elif not each.result:
        yield state
    elif each.function == "write":
        yield from [(granted, is_held, each.argument)] * (each.argument >= fence)
    elif each.result > granted and (expires or not is_held):
        yield each.result, True, fence


def feed(log: list[list[int]], each: Operation) -> Iterator[Any]:
    if each.function == "write":
        revisions = [each.result] if each.outcome == "ok" else range(1, 16, 2)
        yield from ([*log, [at, each.argument]] for at in revisions if not log or at > log[-1][0])
    elif each.outcome == "ok":
        events = [event for event in log if event[0] > each.argument]
        yield from [log] * (each.result == events[: len(each.result) if each.function == "watch" else None])


def is_fifo(history: Operations) -> bool:
    """Return whether a queue is linearizable if a drain is a series of dequeues, of which the last finds nothing."""

    def step(state: tuple[list[int], frozenset[Any]], each: Operation) -> Iterator[Any]:
        values, done = state
        if each.function == "enqueue":
            yield [*values, each.argument], done
        elif each.outcome == "unknown" or (each.argument in done and each.result == next(iter(values), None)):
            yield values[1:], done | {each.id}

    steps = [each for each in history if each.function != "drain"]
    for each in (each for each in history if each.function == "drain"):
        results = [*each.result, None] if each.outcome == "ok" else [None] * sum(o.function == "enqueue" for o in steps)
        steps += (
            replace(each, id=f"{each.id}.{at}", argument=f"{each.id}.{at - 1}" if at else None, result=result)
            for at, result in enumerate(results)
        )
    return runs(step, ([], frozenset([None])), steps, in_time)


def is_delivered(allows_duplicates: bool, history: Operations) -> bool:
    """Return whether all delivered values were enqueued, and those due at the last drain can have been delivered."""
    enqueues = {each.argument: each for each in history if each.function == "enqueue" and each.outcome != "failed"}
    takers = [each for each in history if each.function != "enqueue"]
    taken = [
        (value, each)
        for each in takers
        for value in (each.result or [] if each.function == "drain" else {each.result} - {None})
    ]
    values = [value for value, _ in taken]
    if any(value not in enqueues or in_time(each, enqueues[value]) for value, each in taken):
        return False
    drain = takers[-1]
    missing = [value for value, each in enqueues.items() if in_time(each, drain) and value not in values]
    unknown = [each for each in takers if each.outcome == "unknown"]
    excuses = sum(len(missing) if each.function == "drain" else 1 for each in unknown)
    return (allows_duplicates or len(set(values)) == len(values)) and len(missing) <= excuses


def drained(random: Random) -> list[Operation]:
    history = disturbed(SYSTEMS["queue drained"], random)
    left = [each.argument for each in history if each.function == "enqueue" and random.random() < 0.5]
    fields: Any = {"result": left, "outcome": "ok", "invoke_us": 20, "return_us": 21}
    return [*history, Operation(id="last", client="", function="drain", **fields)]


def sessions(random: Random) -> list[Operation]:
    history: list[Operation] = []
    for number in range(random.randint(5, 9)):
        key, outcome = random.choice("xy"), random.choice(["ok"] * 10 + ["unknown", "failed"])
        written = [each.id for each in history if each.function == "write" and each.key == key]
        fields: Any = {"function": "read", "result": random.choice([None, *written, *written])}
        fields = {"function": "write", "argument": number} if random.random() < 0.45 else fields
        fields |= {"key": key, "outcome": outcome, "invoke_us": 2 * number, "return_us": 2 * number + 1}
        history.append(Operation(id=number, client=random.choice("aabbc"), **fields))
    return history


def keeps(guarantees: Sequence[str], history: Operations) -> bool:
    """Return whether each key's writes have an order in which each read returns the last of those that it must know."""
    writes = {each.id: each for each in history if each.function == "write" and each.outcome != "failed"}
    reads = [each for each in history if each.function == "read" and each.outcome == "ok"]
    if any(each.result is not None and each.result not in writes for each in reads):
        return False

    def known(each: Operation) -> set[Any]:
        """Return the writes that a read knows of, or those that come with a write."""
        is_read = each.function == "read"
        of_writes, of_reads = (
            ("read-your-writes", "monotonic-reads") if is_read else ("monotonic-writes", "writes-follow-reads")
        )
        direct = {each.result} if is_read else set()
        for other in (other for other in history if other.outcome == "ok" and in_session(other, each)):
            if (of_writes if other.function == "write" else of_reads) in guarantees:
                direct.add(other.id if other.function == "write" else other.result)
        direct.discard(None)
        return direct.union(*(known(writes[value]) for value in direct))

    def has_key_order(key: str) -> bool:
        own = [each for each in writes.values() if each.key == key]
        pairs = {
            (one.id, other.id) for one, other in product(own, own) if one.outcome == "ok" and in_session(one, other)
        }
        pairs |= {(value, each.id) for each in own for value in known(each) if writes[value].key == key}
        seen = [(each.result, {v for v in known(each) if writes[v].key == key}) for each in reads if each.key == key]
        return any(
            all(order.index(one) < order.index(other) for one, other in pairs)
            and all(result == max(values, key=order.index, default=None) for result, values in seen)
            for order in permutations(each.id for each in own)
        )

    return has_key_order("x") and has_key_order("y")


def of_system(name: str) -> Callable[[Random], Operations]:
    return partial(disturbed, SYSTEMS[name])


def with_any_sum(random: Random) -> list[Operation]:
    history = disturbed(SYSTEMS["counter"], random)
    return [
        replace(e, result=e.result + 1) if e.function == "read" and e.result and random.random() < 0.2 else e
        for e in history
    ]


def counted(total: int, each: Operation) -> list[int]:
    return [total + each.argument] if each.function == "add" else [total] * (each.result == total)


def is_within_bounds(history: Operations) -> bool:
    additions = [each for each in history if each.function == "add" and each.outcome != "failed"]
    reads = [each for each in history if each.function == "read" and each.outcome == "ok"]
    for read in reads:
        terms = ([each.argument, *[0] * (not in_time(each, read))] for each in additions if not in_time(read, each))
        totals = list(map(sum, product(*terms)))
        if not min(totals) <= read.result <= max(totals):
            return False
    has_fallen = any(in_time(one, other) and one.result > other.result for one, other in permutations(reads, 2))
    return not has_fallen or any(each.argument < 0 for each in additions)


def banked(random: Random) -> list[Operation]:
    fields: Any = {"argument": {"a": 3, "b": 3}, "outcome": "ok", "invoke_us": -2, "return_us": random.randint(-2, 2)}
    history = disturbed(SYSTEMS["bank"]._replace(initial={"a": 3, "b": 3}), random)
    return [Operation(id="open", client="", function="open", **fields), *history]


LEVELS = ["read-committed", "snapshot-isolation", "serializable"]
COMPARISONS: dict[str, tuple[Callable[[Random], Operations], Callable[[Operations], bool]]] = {
    **{
        f"{model}:{level}": (partial(transactions, model), partial(is_isolated, model, level))
        for model in ("append", "rw-register")
        for level in (*LEVELS, "strict-serializable", *(f"strong-session-{each}" for each in LEVELS))
    },
    **{
        f"rw-register:{level} blind": (blind_writes, partial(is_isolated, "rw-register", level)) for level in LEVELS[1:]
    },
    **{
        f"session:{','.join(some)}": (sessions, partial(keeps, some))
        for size in range(1, 5)
        for some in combinations(SessionGuarantee, size)
    },
    "long-fork": (partial(transactions, "long-fork"), partial(is_isolated, "rw-register", "snapshot-isolation")),
    "counter": (with_any_sum, lambda history: runs(counted, 0, history, in_time)),
    "counter:bounds": (with_any_sum, is_within_bounds),
    "bank": (banked, partial(has_order, SYSTEMS["bank"], state={})),
    "lock": (of_system("lock"), lambda history: runs(partial(lock, False), (0, False, 0), history, in_time)),
    "lock:lease": (of_system("lock"), lambda history: runs(partial(lock, True), (0, False, 0), history, in_time)),
    "watch": (of_system("watch"), lambda history: runs(feed, [], history, in_time)),
    "queue": (of_system("queue drained"), is_fifo),
    "queue:unordered": (drained, partial(is_delivered, False)),
    "queue:at-least-once": (drained, partial(is_delivered, True)),
}


@pytest.mark.parametrize("count", [150, pytest.param(3000, marks=pytest.mark.deep)])
@pytest.mark.parametrize("name", COMPARISONS)
def test_a_history_is_refused_exactly_if_it_breaks_the_models_definition(name: str, count: int) -> None:
    (generate, is_valid), model, seen = COMPARISONS[name], find_model(name.split()[0]), Counter[str]()
    for seed in range(count // 5 if "blind" in name else count):  # these take brute force much longer
        check = check_history(model, History(history := generate(Random(seed))), trusts_workload=True)
        assert all(each == NO_EVIDENCE or each.endswith("end with a drain") for each in check.reasons), seed
        assert (check.status != "refused") == is_valid(history), (seed, check.anomalies, history)
        seen[check.status] += 1
        for anomaly in (each for each in check.anomalies if each.name == "no-write-order" and len(history) < 7):
            others = (each for each in history if each not in anomaly.witness and each.outcome != "failed")
            assert not is_valid([*anomaly.witness, *(replace(each, outcome="unknown") for each in others)]), seed
    assert seen["accepted"] and seen["refused"]


class WholeStore(SequentialModel):
    """Transactions on registers as one linearizable object, which the general search checks."""

    initial = ()

    def step(self, state: Any, function: str, argument: Any) -> tuple[Any, Any]:
        after, result = REGISTERS.step(dict(state), function, argument)
        return tuple(sorted(after.items())), result


@pytest.mark.parametrize("count", [60, pytest.param(2000, marks=pytest.mark.deep)])
def test_the_search_for_an_order_of_writes_agrees_with_the_general_search_on_longer_histories(count: int) -> None:
    general, names = WholeStore(), Counter[str]()
    general.needs_witness = False
    for seed in range(count):
        history = History(simulate(REGISTERS, Random(seed), 24, clients=6, unknown=0.05, stale=0.15))
        check = check_history(find_model("rw-register"), history, trusts_workload=True)
        assert check.status == check_history(general, history, trusts_workload=True).status, seed
        names.update([check.status, *check.anomaly_counts])
    assert names["accepted"] and names["no-write-order"]


def test_a_read_knows_what_its_sessions_writes_have_followed() -> None:
    script = "a write x 1; b read x 1; b write y 1; b read x -"
    assert checked("session:read-your-writes,writes-follow-reads", script).status == "refused"


def test_a_release_that_returned_before_the_grant_does_not_free_the_lock() -> None:
    history = History([call(*each) for each in enumerate(["release 1", "acquire > 1", "acquire > 2"])])
    assert check_history(find_model("lock"), history).anomaly_counts == {"two-holders": 1}


@pytest.mark.parametrize("name", ["rw-register", "rw-register:snapshot-isolation", "counter", "bank"])
def test_a_search_accepts_a_long_correct_history_and_gives_no_pass_without_a_budget(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    history = History(simulate(SYSTEMS.get(name, REGISTERS), Random(1), 600, clients=6))
    assert check_history(find_model(name), history).status == "accepted"
    monkeypatch.setattr(write_order, "VISITS_MAX", 0)
    monkeypatch.setattr(sums, "CONFIGURATIONS_MAX", 0)
    monkeypatch.setattr(sums, "CONFIGURATIONS_PER_OPERATION", 0)
    check = check_history(find_model(name), history)
    assert check.status == "unchecked" and "too many" in check.reasons[0]


@pytest.mark.parametrize("name", included_names())
def test_no_model_accepts_a_history_in_which_it_checked_nothing(name: str) -> None:
    foreign = Operation(id=1, client="c", function="peek", result=1, outcome="ok", invoke_us=1, return_us=2)
    for operations in ([], [foreign], [replace(foreign, function="read", outcome="failed")]):
        assert check_history(find_model(name), History(operations)).status == "unchecked"
