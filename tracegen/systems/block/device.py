"""A block device as a system: rounds of random requests, each ended by a fault and followed by a read of everything."""

import asyncio
import random
import secrets
import shlex
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

from checker.history import read_history
from checker.systems.blocks import BlockRequest, Guarantee, promise_checks
from checker.verdict import Verdict
from tracegen.core.control import Control
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths, last_lines
from tracegen.core.scenario import Rotation, Scenario
from tracegen.core.system import Node, System
from tracegen.core.workload import RunContext, Suite, Workload
from tracegen.systems.block.load import BlockLoad, Device, DeviceError

SERVER: Final = "server"
CONNECTIONS_MAX: Final = 4
RETRY_S: Final = 0.05
PAUSE_S: Final = 0.002
"""The pause between a client's requests once a round has sent twice its planned number while awaiting its fault.

Until then, the clients keep the device's queue full.
"""


class DeviceConnection(Device, Protocol):
    """A network connection to a block device, which the harness can drop at any moment."""

    async def cut(self) -> None:
        """Drop the connection without notice. Requests that are in flight must fail with `DeviceError`."""


Connect = Callable[[], Awaitable[DeviceConnection]]


@dataclass(frozen=True)
class BlockPlan:
    """The parameters of a block device test, which consists of rounds of random requests that each end in a fault.

    Attributes:
        requests: The number of requests in each round before its fault.
        depth: The number of concurrent requests.
        blocks: The number of 4 KiB blocks at the start of the device that the test overwrites.
        timeout_s: The time limit of each step, such as reconnecting or sending a round's requests.
        guarantees: The optional guarantees that the device must also keep.
    """

    rounds: int = 20
    requests: int = 200
    depth: int = 8
    blocks: int = 128
    seed: int = 1
    timeout_s: float = 60.0
    guarantees: Collection[Guarantee] = ()


class BlockServer(System):
    """The plug-in that tests a network block device across crashes.

    If there is neither `crash` nor `server`, each round ends only by dropping the connections.

    Args:
        plan: The parameters of the test.
        connect: Opens a connection to the device.
        crash: Called at the end of each round, after the server has been killed if there is one.
        server: A shell command that runs the device's server, which is killed and restarted in each round.
    """

    nodes = (SERVER,)
    workloads = ()

    def __init__(
        self, plan: BlockPlan, connect: Connect, crash: Callable[[], object] | None = None, server: str | None = None
    ) -> None:
        super().__init__("block", Path.cwd(), {})
        self._plan = plan
        self._connect = connect
        self._crash = crash
        self._server = server
        self.running_at = {} if server else {SERVER: "elsewhere:0"}  # only `connect` knows its addresses
        self.faults = ("crash",) if server or crash else ()
        description, rotation = "Random requests, cut off in each round.", Rotation(tuple(self.faults), for_s=0.0)
        self.scenario = Scenario(
            "block", description, duration_s=0.0, seed=plan.seed, rotation=rotation, system=self.name
        )

    def command(self, node: Node) -> list[str]:
        return ["bash", "-c", f"cd {shlex.quote(str(self.folder))}; {self._server}"]

    def is_ready(self, node: Node) -> bool:
        return True  # the workload waits for it

    def own_faults(self) -> Mapping[str, Callable[[Control], str]]:
        return {"crash": self._inject}

    def own_suite(self, scenario: Scenario) -> Suite:
        return Suite(lambda context: [_Rounds(self._plan, self._connect, context, bool(self.faults))], [self._check])

    def _inject(self, control: Control) -> str:
        if self._server is not None:
            control.kill(SERVER)
        if self._crash is not None:
            self._crash()
        return "the server was killed" if self._server else "the command succeeded"

    async def _check(self, run_paths: RunPaths) -> Verdict:
        notes = [] if self.faults else ["only connections were broken; to test durability, give --server or --crash"]
        return Verdict(checks=promise_checks(requests_of(run_paths), self._plan.guarantees), notes=notes)


def requests_of(run_paths: RunPaths) -> list[BlockRequest]:
    """Return the block device requests that a saved run's history records."""
    return [BlockRequest.of(each) for each in read_history(run_paths.root).operations]


class _Rounds(Workload):
    """The workload that sends rounds of random block requests, and reads all blocks back after each round.

    A fault is due once a round has sent enough requests, and is injected while requests are still in flight.
    """

    def __init__(self, plan: BlockPlan, connect: Connect, context: RunContext, has_faults: bool) -> None:
        self._load = BlockLoad(plan.blocks, secrets.randbits(64), context.recorder.clock.now_us)
        self._plan = plan
        self._connect = connect
        self._context = context
        self._has_faults = has_faults
        self._rng = random.Random(plan.seed)
        self._connections: list[DeviceConnection] = []
        self._clients: list[asyncio.Task[None]] = []
        self._round = 0
        self._session = 0
        self._waiting_for = ""

    async def until_recovered(self) -> None:
        if failed := [fault for fault in self._context.faults if not fault.took_effect]:
            raise HarnessError(failed[0].detail + last_lines(self._context.paths.log(SERVER)))
        try:
            await self._next_round()
            while not self._has_faults and not self.has_enough_load():
                await self._next_round()
        except TimeoutError:
            log = last_lines(self._context.paths.log(SERVER))
            raise HarnessError(f"no progress for {self._plan.timeout_s:g} s: {self._waiting_for}{log}") from None

    def has_enough_load(self) -> bool:
        return self._round > self._plan.rounds

    async def tear_down(self) -> None:
        await self._end_session()

    async def _next_round(self) -> None:
        """End the current round, read everything, and send the next one's requests until its fault is due."""
        async with asyncio.timeout(self._plan.timeout_s):
            self._waiting_for = "the device does not respond"
            while not await self._try_session():  # noqa: ASYNC110 # it polls a server
                await asyncio.sleep(RETRY_S)
        self._round += 1
        if self.has_enough_load():
            return
        enough, is_due = len(self._load.history) + self._plan.requests, asyncio.Event()
        devices = (self._connections * self._plan.depth)[: self._plan.depth]
        self._clients = [asyncio.create_task(self._client(device, enough, is_due)) for device in devices]
        async with asyncio.timeout(self._plan.timeout_s):
            self._waiting_for = "a round does not end; give fewer --requests, or a longer --timeout"
            await is_due.wait()

    async def _try_session(self) -> bool:
        await self._end_session()
        self._session += 1
        try:
            self._connections.append(device := await self._connect())
            for _ in range(1, min(CONNECTIONS_MAX, self._plan.depth) if "multi-conn" in device.abilities else 1):
                self._connections.append(await self._connect())
        except DeviceError as error:
            self._waiting_for = str(error)
            return False
        steps = [self._load.everything(self._session)]
        if not self._round:
            flush = [BlockRequest(session=self._session, kind="flush")] if "flush" in device.abilities else []
            steps = [self._load.everything(self._session, "write"), *flush, *steps]
        for request in steps:
            if not await self._load.perform(device, request):
                self._waiting_for = (
                    f"a {request.kind} of {self._plan.blocks} blocks fails; is it read-only, or smaller?"
                )
                return False
        return True

    async def _client(self, device: DeviceConnection, enough: int, is_due: asyncio.Event) -> None:
        while self._connections:
            if len(self._load.history) >= enough:
                is_due.set()
            is_done = await self._load.perform(device, self._load.draw(self._rng, self._session, device.abilities))
            if is_due.is_set() and not is_done:
                return
            if len(self._load.history) >= enough + self._plan.requests:
                await asyncio.sleep(PAUSE_S)

    async def _end_session(self) -> None:
        connections, self._connections = self._connections, []
        clients, self._clients = self._clients, []
        await asyncio.gather(*(each.cut() for each in connections), *clients)
        recorder = self._context.recorder
        for request in self._load.history[recorder.operations :]:
            recorder.record(request.as_operation(), is_write=request.kind == "write")
