"""Drives `ReadLeases` and `Reader` through spec/leases/models/LeasesWalk.tla.

No replica code runs: the replicas' responses come from the spec.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import repeat
from types import SimpleNamespace
from typing import Any, Final

from impl.base.errors import NoQuorum
from impl.base.model import Ballot
from impl.node.coordinator.read_leases import ReadLeases
from impl.node.coordinator.reader import Reader
from impl.node.limits import Timing
from impl.protocol.change import apply
from impl.protocol.messages import LEASE_S, Read, State
from impl.protocol.operations import Put
from impl.tracing.tracer import NoTrace
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import (
    REPLICAS,
    Action,
    Adapter,
    Process,
    cut_off,
    require_equal,
)

PATH: Final = "leased"
NO_REPORT: Final = -1
CLOCK_RATES: Final = ((1, 1), (1, 0), (0, 1))
"""The pairs of rates (wall clock, monotonic clock), of which each behaviour uses one.

A rate of 0 stops a clock, which tests that either clock alone ends a lease.
"""

OnReport = Callable[[str, State], None]


class LeasesAdapter(Adapter):
    """The adapter that replays LeasesWalk.tla on the code of a node that holds read leases.

    After each step, the adapter tries a read without the replicas. That read must succeed if and only if the node holds
    a lease in the spec.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._leases = ReadLeases(self.clock, self.node.advanced)
        self._reads: list[tuple[Process, OnReport]] = []
        context: Any = SimpleNamespace(
            topology=SimpleNamespace(node_id="holder", locate=self.node.locate, read_ids=repeat),
            peers=SimpleNamespace(start=self._send, silent_s=lambda node: 0.0),
            fence=SimpleNamespace(epoch=0),
            tracer=NoTrace(),
            clock=self.clock,
            timing=Timing(),
        )
        unused: Any = None  # the holder is no replica, and a quorum always agrees
        self._read = partial(Reader(context, unused, unused, lambda *stale: None).known, with_lease=True)

    def take_action(self, action: Action) -> None:
        match action:
            case ("Ask",):
                read = Process(self.sim, self._leases.head(PATH, self._read))
                read.require("waiting")
                self._reads.append((read, self._on_report))
            case ("AskAgain",):
                _respond(*self._reads.pop(), (0, 0), without_grant="n1")
                self.take_action(("Ask",))
            case "Hold", ballots:
                _respond(*self._reads.pop(), ballots)
            case "GrantLate", is_asking:
                while len(self._reads) > int(is_asking):
                    _respond(*self._reads.pop(0), (0, 0))
            case "Release", _:
                self._leases.release(PATH)
            case "Tick", duration:
                wall, monotonic = CLOCK_RATES[self.sim.seed % len(CLOCK_RATES)]
                self.clock.wall_s += wall * LEASE_S / duration
                self.clock.elapsed_s += monotonic * LEASE_S / duration

    def state(self) -> dict[str, object]:
        try:
            head = self.sim.run(self._leases.head(PATH, cut_off))
        except NoQuorum:
            return {"held": set()}
        return {"held": {head and int(head.etag or "")}}

    def _send(self, nodes: Sequence[str], request: Read, timeout_s: float, on_report: OnReport) -> None:
        require_equal("the holder", request.holder, "holder")
        self._on_report = on_report


def _respond(read: Process, on_report: OnReport, ballots: Sequence[int], without_grant: str = "") -> None:
    for node, number in zip(REPLICAS.nodes, ballots, strict=False):
        if number != NO_REPORT:
            ballot, head = Ballot(number, "n1"), apply(Put(etag=str(number)), None).head
            on_report(node, State(ballot, ballot, head, is_granted=node != without_grant))
    read.wait()
    read.require("done")
