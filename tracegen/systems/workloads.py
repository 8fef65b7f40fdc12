"""What clients do: one workload for each model of `checker.history`. docs/verify/histories.md lists their operations.

All values are unique integers, which lets a model tell which write a read has seen.
"""

import random
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final, Protocol

from checker.history import Operation
from tracegen.core.errors import HarnessError
from tracegen.core.system import System

ACCOUNTS: Final = "abcde"
BALANCE: Final = 20
TRANSACTION_STEPS_MAX: Final = 4
LEASES: Final = ("lock1", "lock2", "lock3", "lock4")
OVERSLEEP_S: Final = 4.0
"""How long the holder of a lease sometimes stalls, as in a garbage collection. Give leases less than this."""
OVERSLEEP_SHARE: Final = 0.02


class Session(Protocol):
    """One client as a workload sees it."""

    draw: random.Random
    memory: dict[str, Any]
    """Whatever this client wants to keep from one step to the next."""

    def invoke(self, function: str, key: str = "", argument: Any = None) -> Operation:
        """Carry out an operation, and return it as it is recorded, with `outcome` and `result`."""

    def insist(self, function: str, key: str = "", argument: Any = None, *, is_repeatable: bool = True) -> Operation:
        """Repeat an operation until it is ok; after an unknown outcome only if `is_repeatable`. Raises HarnessError."""

    def unique(self) -> int:
        """An integer that no client has had before."""

    def key(self, name: str = "") -> str:
        """One of the few keys that all clients contend for at the moment, or the run's key of this name."""

    def used_keys(self) -> list[str]:
        """All keys that any client has had."""


def _nothing(session: Session) -> None:
    pass


def _changes(operation: Operation) -> bool:
    return operation.argument is not None and operation.result is not False


@dataclass(frozen=True)
class Workload:
    """Each client repeats `step`. `first` runs once before that, and `last` at each node after all faults are repaired.

    `model` is the name of a model, or a Python file relative to the plug-in. `is_write` says whether an ok operation
    changed anything: the next fault waits for such a one.
    """

    name: str
    model: str
    step: Callable[[Session], None]
    last: Callable[[Session], None] = _nothing
    first: Callable[[Session], None] = _nothing
    is_write: Callable[[Operation], bool] = _changes


def chosen_workload(system: System, name: str | None) -> Workload:
    """The system's workload of this name, or its first. `append:serializable` is `append` with a variant of its model.

    Raises HarnessError if the system has no such workload.
    """
    offered = [_built_in(each) if isinstance(each, str) else each for each in system.workloads]
    exact = [each for each in offered if name in (None, each.name)]
    if found := exact or [each for each in offered if each.name.partition(":")[0] == name]:
        return found[0]
    names = ", ".join(each.name for each in offered) or "none"
    raise HarnessError(f"{system.name} has no workload{f' {name!r}' if name else ''}; its `workloads` are: {names}")


def _built_in(name: str) -> Workload:
    found = WORKLOADS.get(name) or WORKLOADS.get(name.partition(":")[0])
    if found is None:
        raise HarnessError(f"there is no workload {name!r}; use one of {', '.join(WORKLOADS)}")
    return replace(found, name=name, model=name)


def _either(write: str, read: str, write_share: float = 0.5) -> Callable[[Session], None]:
    def step(session: Session) -> None:
        if session.draw.random() < write_share:
            session.invoke(write, session.key(), session.unique())
        else:
            session.invoke(read, session.key())

    return step


def _at_every_key(function: str, argument: int | None = None) -> Callable[[Session], None]:
    def last(session: Session) -> None:
        for key in session.used_keys():
            session.insist(function, key, argument)

    return last


def _compare_and_set(session: Session) -> None:
    key = session.key()
    if session.draw.random() < 1 / 3:
        session.invoke("write", key, session.unique())
    else:
        session.invoke("cas", key, [session.invoke("read", key).result, session.unique()])


def _count(session: Session) -> None:
    session.invoke("add", session.key(), session.draw.randint(1, 5))
    session.invoke("read", session.key())


def _lock(*, expires: bool) -> Callable[[Session], None]:
    def step(session: Session) -> None:
        # Without a lease, an unknown outcome may block a lock for ever, so clients must move on to new ones.
        key = session.key(session.draw.choice(LEASES)) if expires else session.key()
        token = session.invoke("acquire", key).result
        if token is None:
            return
        if expires and session.draw.random() < OVERSLEEP_SHARE:
            time.sleep(OVERSLEEP_S)
        session.invoke("write", key, token)
        session.invoke("release", key, token)

    return step


def _transact(session: Session) -> None:
    steps = [
        ["append", session.key(), session.unique()] if session.draw.random() < 0.5 else ["read", session.key(), None]
        for _ in range(session.draw.randint(1, TRANSACTION_STEPS_MAX))
    ]
    session.invoke("txn", argument=steps)


def _read_lists(session: Session) -> None:
    for key in session.used_keys():
        session.insist("txn", argument=[["read", key, None]])


def _appends(operation: Operation) -> bool:
    return any(step[0] == "append" for step in operation.argument)


def _open_accounts(session: Session) -> None:
    session.insist("open", session.key("bank"), dict.fromkeys(ACCOUNTS, BALANCE), is_repeatable=False)


def _transfer(session: Session) -> None:
    source, target = session.draw.sample(ACCOUNTS, 2)
    amount = session.draw.randint(1, BALANCE // 2)
    session.invoke("transfer", session.key("bank"), {"from": source, "to": target, "amount": amount})
    session.invoke("read", session.key("bank"))


def _watch(session: Session) -> None:
    """Write, or resume watching after the last revision that this client has seen."""
    key = session.key()
    if session.draw.random() < 0.7:
        session.invoke("write", key, session.unique())
    elif events := session.invoke("watch", key, session.memory.get(key, 0)).result:
        session.memory[key] = events[-1][0]


WORKLOADS: Final = {
    each.name: each
    for each in (
        Workload("register", "register", _either("write", "read"), _at_every_key("read")),
        Workload("cas-register", "cas-register", _compare_and_set, _at_every_key("read")),
        Workload("counter", "counter", _count, _at_every_key("read")),
        Workload("set", "set", _either("add", "read", 0.8), _at_every_key("read")),
        Workload("queue", "queue", _either("enqueue", "dequeue"), _at_every_key("drain")),
        Workload("lock", "lock", _lock(expires=False)),
        Workload("lock:lease", "lock:lease", _lock(expires=True)),
        Workload("append", "append", _transact, _read_lists, is_write=_appends),
        Workload("bank", "bank", _transfer, _at_every_key("read"), _open_accounts),
        Workload("watch", "watch", _watch, _at_every_key("catch-up", 0), is_write=lambda op: op.function == "write"),
    )
}
