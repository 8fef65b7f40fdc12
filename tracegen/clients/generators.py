"""The built-in workloads, each named after the model in `checker.history` that checks it.

docs/verify/histories.md lists their operations. Written values are unique integers, which lets a model tell which write
a read has seen.
"""

import time
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from checker.history import Operation
from tracegen.core.errors import HarnessError
from tracegen.core.system import ClientSession, Generator, System

ACCOUNTS: Final = "abcde"
BALANCE: Final = 20
TRANSACTION_STEPS_MAX: Final = 4
LEASES: Final = ("lock1", "lock2", "lock3", "lock4")
OVERSLEEP_S: Final = 4.0
"""The time for which a lease's holder sometimes stalls, as in a garbage collection. Make leases shorter."""
OVERSLEEP_FIRST: Final = 5
OVERSLEEP_EVERY: Final = 50
"""The number of grants between a client's stalls, of which the first is at grant `OVERSLEEP_FIRST`.

Stalls are not random, because a short run might then have none, and would not test fencing.
"""


def chosen_generator(system: System, name: str) -> Generator:
    """Return the workload with this name from `System.workloads`, or the first one if the name is "".

    A name such as "append:serializable" is the workload "append" with a variant of its model. Without an exact match,
    "append" selects the system's first such variant.

    Raises:
        HarnessError: The system has no such workload, or lists a built-in one that does not exist.
    """
    offered = [_built_in(each) if isinstance(each, str) else each for each in system.workloads]
    exact = [each for each in offered if name in ("", each.name)]
    if found := exact or [each for each in offered if each.name.partition(":")[0] == name]:
        return found[0]
    names = ", ".join(each.name for each in offered) or "none"
    raise HarnessError(f"{system.name} has no workload{f' {name!r}' if name else ''}; its `workloads` are: {names}")


def _built_in(name: str) -> Generator:
    found = GENERATORS.get(name) or GENERATORS.get(name.partition(":")[0])
    if found is None:
        raise HarnessError(f"there is no workload {name!r}; use one of {', '.join(GENERATORS)}")
    return replace(found, name=name, model=name)


def _either(write: str, read: str, write_share: float = 0.5) -> Callable[[ClientSession], None]:
    def step(session: ClientSession) -> None:
        if session.draw.random() < write_share:
            session.invoke(write, session.key(), session.unique())
        else:
            session.invoke(read, session.key())

    return step


def _at_every_key(function: str, argument: int | None = None) -> Callable[[ClientSession], None]:
    def last(session: ClientSession) -> None:
        for key in session.used_keys():
            session.insist(function, key, argument)

    return last


def _compare_and_set(session: ClientSession) -> None:
    key = session.key()
    if session.draw.random() < 1 / 3:
        session.invoke("write", key, session.unique())
    else:
        session.invoke("cas", key, [session.invoke("read", key).result, session.unique()])


def _count(session: ClientSession) -> None:
    session.invoke("add", session.key(), session.draw.randint(1, 5))
    session.invoke("read", session.key())


def _lock(*, expires: bool) -> Callable[[ClientSession], None]:
    def step(session: ClientSession) -> None:
        # Without a lease, an unknown outcome may block a lock forever, so clients must move on to new ones.
        key = session.key(session.draw.choice(LEASES)) if expires else session.key()
        token = session.invoke("acquire", key).result
        if token is None:
            return
        grants = session.memory["grants"] = session.memory.get("grants", 0) + 1
        if expires and grants % OVERSLEEP_EVERY == OVERSLEEP_FIRST:
            time.sleep(OVERSLEEP_S)
        session.invoke("write", key, token)
        session.invoke("release", key, token)

    return step


def _transact(session: ClientSession) -> None:
    steps = [
        ["append", session.key(), session.unique()] if session.draw.random() < 0.5 else ["read", session.key(), None]
        for _ in range(session.draw.randint(1, TRANSACTION_STEPS_MAX))
    ]
    session.invoke("txn", argument=steps)


def _read_lists(session: ClientSession) -> None:
    for key in session.used_keys():
        session.insist("txn", argument=[["read", key, None]])


def _appends(operation: Operation) -> bool:
    return any(step[0] == "append" for step in operation.argument)


def _open_accounts(session: ClientSession) -> None:
    session.insist("open", session.key("bank"), dict.fromkeys(ACCOUNTS, BALANCE), is_repeatable=False)


def _transfer(session: ClientSession) -> None:
    source, target = session.draw.sample(ACCOUNTS, 2)
    amount = session.draw.randint(1, BALANCE // 2)
    session.invoke("transfer", session.key("bank"), {"from": source, "to": target, "amount": amount})
    session.invoke("read", session.key("bank"))


def _watch(session: ClientSession) -> None:
    """Write, or resume watching after the last revision that this client has seen."""
    key = session.key()
    if session.draw.random() < 0.7:
        session.invoke("write", key, session.unique())
    elif events := session.invoke("watch", key, session.memory.get(key, 0)).result:
        session.memory[key] = events[-1][0]


GENERATORS: Final = {
    each.name: each
    for each in (
        Generator("register", "register", _either("write", "read"), _at_every_key("read")),
        Generator("cas-register", "cas-register", _compare_and_set, _at_every_key("read")),
        Generator("counter", "counter", _count, _at_every_key("read")),
        Generator("set", "set", _either("add", "read", 0.8), _at_every_key("read")),
        Generator("queue", "queue", _either("enqueue", "dequeue"), _at_every_key("drain")),
        Generator("lock", "lock", _lock(expires=False)),
        Generator("lock:lease", "lock:lease", _lock(expires=True)),
        Generator("append", "append", _transact, _read_lists, is_write=_appends),
        Generator("bank", "bank", _transfer, _at_every_key("read"), _open_accounts),
        Generator("watch", "watch", _watch, _at_every_key("catch-up", 0), is_write=lambda op: op.function == "write"),
    )
}
