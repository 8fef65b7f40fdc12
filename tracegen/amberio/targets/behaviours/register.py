"""Replays behaviours from TLC on the server's own acceptors, proposer and storage, and compares the states.

A behaviour is a list of steps of spec/register/models/RegisterWalk.tla. Each step calls the function of that name in
`impl/protocol`, on one register store per replica over a simulated disk; then the durable state of every replica must
equal the spec's. A restart cuts the power and opens the store again. The responses that a coordinator has received are
kept here, as in the spec's `reply`: the last one of each replica, lost at a restart.
"""

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from impl.base.model import Ballot, Head, Register
from impl.protocol.acceptor import AcceptorStep, on_accept, on_adopt, on_claim, on_prepare
from impl.protocol.change import apply
from impl.protocol.messages import Accept, Prepare, State
from impl.protocol.operations import READ, Amend, Change, Condition, Delete, Mark, Put
from impl.protocol.proposer import ReadTally, Tally, may_claim, propose
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.sqlite.engine import Sqlite
from impl.storage.steps import Committed
from impl.storage.store import Store
from impl.tracing.tracer import NoTrace
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.amberio.targets.behaviours.adapter import (
    REPLICAS,
    Action,
    Adapter,
)

PATH: Final = "walked"
BASE: Final = 4
"""The factor in the spec's encoding of a ballot, `round * BASE + node` (`BallotBase` in RegisterWalk.cfg)."""

Flat = tuple[int, bool, int, tuple[int, ...], tuple[tuple[int, bool, int], ...]]
"""A head as the spec prints it: (generation, deleted, etag, recent write ids, versions).

Each version is a tuple (id, whether it is a delete marker, etag).
"""


class RegisterAdapter(Adapter):
    """The adapter that replays RegisterWalk.tla on the replication protocol and on three real stores.

    The replicas' durable state is in the stores. The adapter holds the volatile state: the replies that coordinators
    have received, and the replicas' reports to reads.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._disks = {node: SimDisk(f"drive-{node}-{id(sim):x}", sim.rng(node)) for node in REPLICAS.nodes}
        for disk in self._disks.values():
            sim.at_exit(disk.close)
        self._dead: list[Store] = []
        self.stores = {node: sim.run(self._open(node)) for node in REPLICAS.nodes}
        self._replies: dict[str, dict[str, State]] = {node: {} for node in REPLICAS.nodes}
        self._proposed: dict[Ballot, tuple[Head | None, Ballot]] = {}
        self._reports: dict[int, dict[tuple[str, Ballot], State]] = {}

    def take_action(self, action: Action) -> None:
        self.sim.run(self._take(action[0], action[1:]))

    def state(self) -> dict[str, object]:
        registers = (self.sim.run(store.registers.read(PATH)) for store in self.stores.values())
        return {"state": tuple((_ordinal(each.promised), _ordinal(each.accepted), _flat(each)) for each in registers)}

    def close(self) -> None:
        super().close()
        for store in self.stores.values():
            self.sim.run(store.close())

    async def _open(self, node: str) -> Store:
        options = StoreOptions(node, 64 * 1024)
        store = Store([DataDisk(Sqlite(Path("/walk", node), vfs=self._disks[node].vfs), options)], options)
        store.start(asyncio.get_running_loop(), NoTrace())
        return store

    async def _take(self, action: str, arguments: tuple[object, ...]) -> None:
        match action, arguments:
            case "Prepare" | "ReadBegins", _:
                return
            case "Promise", (int(replica), int(number)):
                await self._promise(_node(replica), _ballot(number), taken=True)
            case "RefusePrepare", (int(replica), int(number)):
                await self._promise(_node(replica), _ballot(number), taken=False)
            case "Accept", (int(replica), int(number)):
                await self._accept(_node(replica), _ballot(number), taken=True)
            case "Adopt", (int(replica), int(number)):
                await self._adopt(_node(replica), _ballot(number))
            case "RefuseAccept", (int(replica), int(number)):
                await self._accept(_node(replica), _ballot(number), taken=False)
            case "Claim", (int(coordinator), int(following), tuple(change)):
                await self._claim(_node(coordinator), _ballot(following), _change(change))
            case "Propose", (int(coordinator), int(number), int(following), set(counted), tuple(change)):
                self._propose(_node(coordinator), _ballot(number), _ballot(following), counted, _change(change))
            case "Acknowledge", (int(coordinator), int(number), set(counted)):
                self._acknowledge(_node(coordinator), _ballot(number), counted)
            case "Restart", (int(node),):
                await self._restart(_node(node))
            case "Report", (int(replica), int(read)):
                await self._report(_node(replica), read)
            case "Read", (int(read), set(counted), int(number)):
                self._read(read, counted, _ballot(number))
            case _:
                raise BrokenPromise("no step of that name and shape is known here")

    async def _promise(self, replica: str, ballot: Ballot, taken: bool) -> None:
        committed = await self._step(replica, partial(on_prepare, request=Prepare(PATH, ballot)), taken)
        if taken:
            register = committed.register
            self._replies[ballot.node][replica] = State(register.promised, register.accepted, register.head)

    async def _accept(self, replica: str, ballot: Ballot, taken: bool) -> None:
        head, following = self._proposed[ballot]
        request = Accept(PATH, ballot, head, following)
        committed = await self._step(replica, partial(on_accept, request=request), taken)
        if taken:
            register = committed.register
            self._replies[ballot.node][replica] = State(register.promised, register.accepted, register.head)

    async def _adopt(self, replica: str, ballot: Ballot) -> None:
        head, _ = self._proposed[ballot]
        decide = partial(on_adopt, path=PATH, read="r", found=State(ballot, ballot, head))
        await self._step(replica, decide, taken=True)

    async def _step(self, replica: str, decide: "partial[AcceptorStep]", taken: bool) -> Committed:
        committed = await self.stores[replica].registers.apply(PATH, 0, decide)
        if committed.taken != taken:
            raise BrokenPromise(f"the spec says {'taken' if taken else 'refused'}, the acceptor the opposite")
        return committed

    async def _claim(self, node: str, following: Ballot, change: Change) -> None:
        if not may_claim(node, REPLICAS, await self.stores[node].registers.read(PATH)):
            raise BrokenPromise("the spec claims, the proposer may not")
        ballot, result = Ballot(0, node), apply(change, None)
        decide = partial(
            on_claim,
            path=PATH,
            ballot=ballot,
            following=following,
            change=change,
            result=result,
            group=REPLICAS,
        )
        committed = await self._step(node, decide, taken=True)
        self._proposed[ballot] = (result.head, following)
        self._replies[node][node] = State(committed.register.promised, ballot, result.head)

    def _propose(self, node: str, ballot: Ballot, following: Ballot, counted: set[int], change: Change) -> None:
        tally = Tally(REPLICAS, ballot, REPLICAS.read_quorum, "prepare")
        verdict = None
        for replica in _nodes(counted):
            verdict = tally.add(replica, self._replies[node][replica])
        if verdict != "quorum":
            raise BrokenPromise("the spec proposes, the tally of promises has no quorum")
        proposal = propose(change, ballot, following, tally.taken)
        self._proposed[ballot] = (proposal.result.head, following)

    def _acknowledge(self, node: str, ballot: Ballot, counted: set[int]) -> None:
        tally = Tally(REPLICAS, ballot, REPLICAS.write_quorum, "accept")
        verdict = None
        for replica in _nodes(counted):
            verdict = tally.add(replica, self._replies[node][replica])
        if verdict != "quorum":
            raise BrokenPromise("the spec acknowledges, the tally of acceptances has no quorum")

    async def _restart(self, node: str) -> None:
        self._disks[node].cut_power()
        # kept alive: collecting it would close its files, and SQLite deletes the log when the last connection closes
        self._dead.append(self.stores[node])
        self.stores[node] = await self._open(node)
        self._replies[node] = {}

    async def _report(self, replica: str, read: int) -> None:
        register = await self.stores[replica].registers.read(PATH)
        state = State(register.promised, register.accepted, register.head)
        self._reports.setdefault(read, {})[replica, register.accepted] = state

    def _read(self, read: int, counted: set[int], ballot: Ballot) -> None:
        tally = ReadTally(REPLICAS)
        for replica in _nodes(counted):
            tally.add(replica, self._reports[read][replica, ballot])
        if tally.decided is None or tally.decided[0] != ballot:
            raise BrokenPromise(f"the spec reads the head of {ballot}, the tally decides {tally.decided}")


def _ordinal(ballot: Ballot) -> int:
    return ballot.round * BASE + int(ballot.node.removeprefix("n") or 0)


def _ballot(number: int) -> Ballot:
    return Ballot(number // BASE, f"n{number % BASE}") if number else Ballot(0, "")


def _node(number: int) -> str:
    return f"n{number}"


def _nodes(counted: set[int]) -> list[str]:
    return [f"n{number}" for number in sorted(counted)]


def _flat(register: Register) -> Flat:
    """Return a register's head as RegisterWalk.tla prints it. The etag "e3" and the write id "w3" become 3."""
    head = register.head
    if head is None:
        return (0, False, 0, (), ())
    recent = tuple(int(applied.write_id.removeprefix("w")) for applied in head.recent)
    versions = tuple((version.id, version.marker, _number(version.etag)) for version in head.versions)
    return (head.generation, head.deleted, _number(head.etag), recent, versions)


def _number(etag: str | None) -> int:
    return int((etag or "e0").removeprefix("e"))


def _change(arguments: Sequence[object]) -> Change:
    operation, condition, wanted_etag, wanted_generation, write, etag, versioned, version = arguments
    wanted = f"e{wanted_etag}" if wanted_etag else None
    write_id = f"w{write}" if write else None
    holds = msgspec.convert({"kind": condition, "etag": wanted, "generation": wanted_generation}, Condition)
    changes: dict[object, Change] = {
        "read": READ,
        "put": Put(write_id, holds, etag=f"e{etag}", size_bytes=1, body=b"x", versioned=bool(versioned)),
        "mark": Mark(write_id, holds, versioned=bool(versioned)),
        "delete": Delete(write_id, holds, version=msgspec.convert(version, int)),
        "amend": Amend(write_id, holds, version=msgspec.convert(version, int)),
    }
    return changes[operation]
