"""Correct systems, their histories, and a brute-force check. None of it shares code with the models."""

from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from checker.history import Operation, Outcome

Request = tuple[str, Any]


class System(NamedTuple):
    """A sequential specification from which histories are generated.

    `requests(random, fresh, state)` returns the possible requests, given an unused number and a recent state.
    `step(state, function, argument)` returns the next state and the result.
    """

    initial: Any
    requests: Callable[[Random, int, Any], list[Request]]
    step: Callable[[Any, str, Any], tuple[Any, Any]]


def _register(state: Any, function: str, argument: Any) -> tuple[Any, Any]:
    if function == "cas":
        return (argument[1], True) if state == argument[0] else (state, False)
    return (state, state) if function == "read" else (argument, None)


def _collection(state: list[int], function: str, argument: Any) -> tuple[Any, Any]:
    if function == "dequeue":
        return state[1:], next(iter(state), None)
    if function == "drain":
        return [], state
    return (state, sorted(state)) if function == "read" else ([*state, argument], None)


def _lock(state: tuple[int, bool, int], function: str, token: Any) -> tuple[Any, Any]:
    granted, is_held, fence = state
    if function == "acquire":
        return (state, None) if is_held else ((granted + 1, True, fence), granted + 1)
    if function == "release":
        return (granted, is_held and token != granted, fence), None
    return (granted, is_held, max(fence, token)), token >= fence


def _feed(log: list[list[int]], function: str, argument: int) -> tuple[Any, Any]:
    if function == "write":
        return [*log, [2 * len(log) + 1, argument]], 2 * len(log) + 1
    return log, [event for event in log if event[0] > argument][: 2 if function == "watch" else None]


def _bank(balances: dict[str, int], function: str, argument: Any) -> tuple[Any, Any]:
    if function != "transfer":
        return (balances, balances) if function == "read" else (balances or argument, None)
    source, target, amount = argument.values()
    if balances.get(source, 0) < amount:
        return balances, False
    return balances | {source: balances[source] - amount, target: balances[target] + amount}, True


def transact(lists: dict[int, list[int]], _: str, steps: Any) -> tuple[Any, Any]:
    """Apply a list-append transaction, and return the new lists and the steps with their results.

    Lists that are no longer used are dropped, so that long histories stay cheap.
    """
    after, result = {key: values for key, values in lists.items() if key > steps[0][1] - 20}, []
    for kind, key, value in steps:
        if kind == "append":
            after[key] = [*after.get(key, []), value]
        result.append([kind, key, value if kind == "append" else after.get(key, [])])
    return after, result


def _transactions(random: Random, fresh: int, _: object) -> list[Request]:
    """Draw a transaction of one to four steps on three lists. Each list is retired after about 30 appends."""
    keys = [fresh // 25 + random.randrange(3) for _ in range(random.randint(1, 4))]
    return [
        ("txn", [random.choice([["append", key, 4 * fresh + n], ["read", key, None]]) for n, key in enumerate(keys)])
    ]


def _of_registers(random: Random, fresh: int, state: object) -> list[Request]:
    steps = _transactions(random, fresh, state)[0][1]
    return [("txn", [["write" if kind == "append" else kind, key, value] for kind, key, value in steps])]


def _on_registers(registers: dict[int, int], _: str, steps: Any) -> tuple[Any, Any]:
    after, result = dict(registers), []
    for kind, key, value in steps:
        if kind == "write":
            after[key] = value
        result.append([kind, key, after.get(key)])
    return after, result


def as_registers(operation: Operation) -> Operation:
    """Convert a transaction on lists into one on registers, each of which holds its list's last value."""

    def last(steps: Any) -> Any:
        return steps and [
            ["write", key, value] if kind == "append" else [kind, key, value[-1] if value else None]
            for kind, key, value in steps
        ]

    return replace(operation, argument=last(operation.argument), result=last(operation.result))


def _string(state: str, function: str, argument: Any) -> tuple[Any, Any]:
    return (state, state) if function == "get" else (argument if function == "put" else state + argument, None)


def _mutex(is_held: bool, function: str, _: object) -> tuple[Any, Any]:
    return function == "acquire", None if is_held != (function == "acquire") else "refused"


def _transfer(random: Random) -> Request:
    source, target = random.sample("ab", 2)
    return "transfer", {"from": source, "to": target, "amount": random.randint(1, 4)}


READ = ("read", None)
_QUEUE = System([], lambda r, n, s: [("enqueue", n), ("dequeue", None)], _collection)
_DRAINED = _QUEUE._replace(requests=lambda r, n, s: [*_QUEUE.requests(r, n, s) * 3, ("drain", None)])
_LOCK = System((0, False, 0), lambda r, n, s: [("acquire", None), ("release", s[0]), ("write", s[0])], _lock)
LISTS = System({}, _transactions, transact)
REGISTERS = System({}, _of_registers, _on_registers)
MUTEX = System(False, lambda r, n, s: [("acquire", None), ("release", None)], _mutex)

# The first word is the model.
SYSTEMS = {
    "register": System(None, lambda r, n, s: [READ, ("write", n)], _register),
    "register repeating": System(None, lambda r, n, s: [READ, ("write", n % 3)], _register),
    "cas-register": System(None, lambda r, n, s: [READ, ("write", n), ("cas", [s, n]), ("cas", [s, n])], _register),
    "cas-register guessing": System(
        None, lambda r, n, s: [READ, ("write", n), ("cas", [n + r.randint(-2, 1), n])], _register
    ),
    "cas-register repeating": System(None, lambda r, n, s: [READ, ("write", n % 3), ("cas", [s, n % 3])], _register),
    "register compound": System(None, lambda r, n, s: [READ, ("write", {"n": [n % 5]})], _register),
    "cas-register compound": System(None, lambda r, n, s: [READ, ("write", [n]), ("cas", [s, {"n": n}])], _register),
    "kv": System("", lambda r, n, s: [("get", None), ("put", f"{n}."), *[("append", f"{n % 4}.")] * 2], _string),
    "counter": System(0, lambda r, n, s: [READ, ("add", r.randint(-2, 5))], lambda s, f, a: (s + (a or 0), s)),
    "set": System([], lambda r, n, s: [READ, ("add", n)], _collection),
    "queue": _QUEUE,
    "queue drained": _DRAINED,
    "queue:unordered": _DRAINED,
    "queue:at-least-once": _DRAINED,
    "lock": _LOCK,
    "lock:lease": _LOCK,
    "bank": System({}, lambda r, n, s: [READ, _transfer(r) if s else ("open", {"a": 3, "b": 3})], _bank),
    "watch": System([], lambda r, n, s: [("write", n), (r.choice(["watch", "catch-up"]), r.randint(0, n))], _feed),
    "append:strict-serializable": LISTS,
    "rw-register:strict-serializable": REGISTERS,
}


def simulate(
    system: System, random: Random, count: int, *, clients: int = 4, unknown: float = 0.1, stale: float = 0.0
) -> list[Operation]:
    """Return a random history of `count` operations, in which operation n takes effect at time n.

    About `clients` operations are in progress at once. `stale` is the fraction that uses an older state, and `unknown`
    is the fraction with an unknown outcome. Half of the unknown operations take effect, possibly after their clients
    have given up.
    """
    states, operations = [system.initial], []
    for now in range(count):
        function, argument = random.choice(system.requests(random, now, random.choice(states[-2:])))
        after, result = system.step(
            random.choice(states) if random.random() < stale else states[-1], function, argument
        )
        luck = random.random()
        outcome: Outcome = "unknown" if luck < unknown else "failed" if luck > 0.97 else "ok"
        if outcome == "ok" or luck < unknown / 2 or random.random() < stale:
            states = [*states[-3:], after]
        invoke_us = now - random.randrange(clients)
        operations.append(
            Operation(
                id=now,
                client=f"c{now % (2 * clients)}",
                function=function,
                argument=argument,
                result=result if outcome == "ok" else None,
                outcome=outcome,
                invoke_us=invoke_us,
                return_us=now + random.randrange(clients) if outcome == "ok" else random.choice([invoke_us, None]),
            )
        )
    return operations


def disturbed(system: System, random: Random) -> list[Operation]:
    """Return a tiny history with stale states and one operation moved in time. About half of these are invalid."""
    history = simulate(system, random, random.randint(3, 7), clients=random.randint(1, 3), unknown=0.2, stale=0.4)
    moved, at = history.pop(random.randrange(len(history))), random.randint(-1, 7)
    return [*history, replace(moved, invoke_us=at, return_us=at + random.randrange(3))]


def _choices(left: Sequence[Operation]) -> Iterator[tuple[Operation, list[Operation]]]:
    return ((each, [other for other in left if other is not each]) for each in left if each.outcome != "failed")


def has_order(
    system: System, left: Sequence[Operation], state: Any, *, real_time: bool = True, sessions: bool = False
) -> bool:
    """Return whether some order of all "ok" operations and any "unknown" ones explains their results."""
    returns = [each.return_us or 0 for each in left if each.outcome == "ok"]
    if not returns:
        return True
    for each, rest in _choices(left):
        after, result = system.step(state, each.function, each.argument)
        fits = (each.outcome == "unknown" or result == each.result) and not (
            real_time and min(returns) < each.invoke_us
        )
        if sessions and any(
            o.client == each.client and o.outcome == "ok" and o.invoke_us < each.invoke_us for o in rest
        ):
            continue
        if fits and has_order(system, rest, after, real_time=real_time, sessions=sessions):
            return True
    return False


def conflicts(steps: Any, snapshot: Any, latest: Any) -> bool:
    """Return whether a list that the steps append to has changed since the snapshot."""
    return any(kind == "append" and snapshot.get(key) != latest.get(key) for kind, key, _ in steps)


def has_snapshots(left: Sequence[Operation], states: Sequence[Any] = ({},)) -> bool:
    """Return whether the transactions satisfy snapshot isolation, by trying every commit order and snapshot."""
    if all(each.outcome != "ok" for each in left):
        return True
    for each, rest in _choices(left):
        results = (
            transact(old, "", each.argument)[1] for old in states if not conflicts(each.argument, old, states[-1])
        )
        fits = each.outcome == "unknown" or each.result in results
        if fits and has_snapshots(rest, [*states, transact(states[-1], "", each.argument)[0]]):
            return True
    return False


def weak_database(random: Random, *, snapshots: bool) -> System:
    """Return a database with snapshot isolation if `snapshots` is true, and with read committed otherwise.

    Snapshots may be old. Under read committed, each list is read from a snapshot of its own.
    """

    def step(states: list[Any], function: str, steps: Any) -> tuple[Any, Any]:
        if snapshots:
            view = random.choice([old for old in states if not conflicts(steps, old, states[-1])])
        else:
            view = {key: random.choice(states).get(key, []) for _, key, _ in steps}
            view |= {key: states[-1].get(key, []) for kind, key, _ in steps if kind == "append"}
        return [*states[-3:], transact(states[-1], function, steps)[0]], transact(view, function, steps)[1]

    return System([{}], _transactions, step)
