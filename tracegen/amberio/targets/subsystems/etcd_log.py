"""Amberio's log tier on three members of etcd, with faults of those members: `tracegen run log-leader-lost`.

Clients use logged objects as registers. Their history must be linearizable, and TLC replays the nodes' events against
LogTiering.tla. Containers run this machine's `etcd`.
"""

import re
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final

from checker.support.progress import Notify
from checker.support.resources import spec_file
from tracegen.amberio.cluster import etcd
from tracegen.amberio.system import Amberio
from tracegen.core.control import POLL_S, Control
from tracegen.core.errors import HarnessError, NoEffect
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.system import Node

WRITES: Final = 20
"""The number of writes that must be acknowledged during each fault."""
QUIET_S: Final = 1.0
LOG: Final = {
    **{"backend": "etcd", "buckets": ["*"], "timeout_s": 3, "lease_s": 2},
    **{"ship_every_s": 1, "trim_after_s": 1, "fanout": 3, "hot_bytes": 20_000},
}
"""The nodes' `log` settings. They are small, so that a run of a few seconds ships, trims, compacts and purges."""
_TRANSACTIONS: Final = re.compile(rb'(?m)^grpc_server_started_total{grpc_method="Txn".*} (.+)')


class AmberioOnEtcd(Amberio):
    """The plug-in that runs Amberio's log tier on a three-member etcd cluster, and injects faults into etcd.

    The nodes begin with different members of etcd. Each fault hits a member that a node is using.
    """

    helpers = ("e1", "e2", "e3")
    ports = ("client", "peer")
    faults = ("log_follower_isolated", "log_leader_killed", "log_leader_isolated", "log_leader_unreachable", "kill")
    manifest = spec_file("spec/logtiering/manifest.toml")
    simulator = None

    def configure(self, scenario: Scenario, backend: str, run_paths: RunPaths, notify: Notify) -> None:
        program = Path(etcd.etcd_program())
        run_paths.make()
        run_paths.origin.mkdir(exist_ok=True)
        super().configure(scenario, backend, run_paths, notify)
        self.container = replace(self.container, read_only=(*self.container.read_only, program))

    def config_of(self, node: Node) -> dict[str, object]:
        members = [node.routes.get(name) or self.cluster[name].advertised["client"] for name in self.helpers]
        first = (node.number - 1) % len(members)
        endpoints = [f"http://{address}" for address in members[first:] + members[:first]]
        log = LOG | {"etcd": {"endpoints": endpoints, "maintain": True}, "trace_file": str(node.traces / "log.ndjson")}
        origin = {"archive_type": "directory", "mode": "none", "directory": {"path": str(self._paths.origin)}}
        return super().config_of(node) | {"log": log, "archive": origin, "trace": {"enabled": False}}

    def prepare(self, node: Node) -> None:
        if node.name in self.helpers:
            return
        end_s = time.monotonic() + self.ready_s
        while self._leader_of(self.helpers) is None:  # or the node would leave its member at once
            if time.monotonic() > end_s:
                raise HarnessError(f"etcd has no leader after {self.ready_s:g} s; see {self._paths.log('e1')}")
            time.sleep(POLL_S)
        super().prepare(node)

    def command(self, node: Node) -> list[object]:
        if node.name not in self.helpers:
            return super().command(node)
        peers = {name: self.cluster[name].advertised["peer"] for name in self.helpers}
        member = etcd.member_command(node.name, node.data, f"http://{node.address}", node.listen["peer"], peers)
        return [*member]

    def is_ready(self, node: Node) -> bool:
        return "leader" in self._status(node.name) if node.name in self.helpers else super().is_ready(node)

    def version(self) -> str:
        return f"etcd {self._status('e1')['version']}"

    def own_faults(self) -> Mapping[str, Callable[[Control], str]]:
        return {
            "log_leader_killed": self._kill_leader,
            "log_leader_isolated": self._isolate_leader,
            "log_leader_unreachable": self._hide_leader,
            "log_follower_isolated": self._isolate_follower,
        }

    def _kill_leader(self, control: Control) -> str:
        leader = self._lead(control, self._in_use(control))
        control.kill(leader)
        return f"the leader {leader} was killed; {self._replaced(control, leader)}; {_outlasted(control)}"

    def _isolate_leader(self, control: Control) -> str:
        """Cut etcd's leader off from the other members, and return a description of the effect.

        Amberio's nodes can still reach the leader, which at first believes that it still leads.
        """
        leader = self._lead(control, self._in_use(control))
        control.isolate(leader, *self._others(leader), stalls=True)
        election = self._replaced(control, leader)
        control.until(f"{leader} to step down", lambda: "leader" not in self._status(leader))
        return f"the leader {leader} was cut off from its peers, and stepped down; {election}; {_outlasted(control)}"

    def _hide_leader(self, control: Control) -> str:
        """Stall the links between etcd's leader and Amberio's nodes, and return a description of the effect.

        Responses are lost, and requests arrive long after their nodes have given up.
        """
        leader = self._lead(control, self._in_use(control))
        control.isolate(leader, *self.nodes, stalls=True)
        control.until(f"the transactions at {leader} to cease", lambda: not self._is_used(leader, QUIET_S))
        return f"the leader {leader} was cut off from the nodes, and got no more transactions; {_outlasted(control)}"

    def _isolate_follower(self, control: Control) -> str:
        """Cut an etcd follower that is in use off from the other members, and return a description of the effect.

        The follower's state is stale at once, because the other members continue without an election.
        """
        follower = self._in_use(control)
        if self._leader_of(self.helpers) == follower:
            self._lead(control, self._others(follower)[0])
        control.isolate(follower, *self._others(follower), stalls=True)
        control.until(f"{follower} to miss its leader", lambda: "leader" not in self._status(follower))
        return f"the follower {follower} was cut off from its peers, and lost its leader; {_outlasted(control)}"

    def _in_use(self, control: Control) -> str:
        members = control.draw.sample(self.helpers, len(self.helpers))
        return control.until("a member in use", lambda: next((m for m in members if self._is_used(m, POLL_S)), None))

    def _is_used(self, member: str, within_s: float) -> bool:
        def count() -> list[bytes]:
            return _TRANSACTIONS.findall(etcd.ask(self.cluster[member].address, "/metrics"))

        if not (before := count()):
            raise NoEffect(f"{member} does not count its transactions")
        time.sleep(within_s)
        return count() != before

    def _lead(self, control: Control, member: str) -> str:
        """Make an etcd member the leader unless it already is, and return the member's name."""

        def has_taken_over() -> bool:
            if (leader := self._leader_of(self.helpers)) not in (None, member):
                request = {"targetID": self._status(member)["header"]["member_id"]}
                etcd.ask(self.cluster[str(leader)].address, "/v3/maintenance/transfer-leadership", request)
            return leader == member

        control.until(f"{member} to lead", has_taken_over)
        control.await_writes(WRITES)
        control.until(f"{member} to lead", has_taken_over)
        return member

    def _replaced(self, control: Control, leader: str) -> str:
        successor = control.until("a new leader", lambda: self._leader_of(self._others(leader)))
        return f"{successor} leads in term {self._status(successor)['raftTerm']}"

    def _leader_of(self, members: Collection[str]) -> str | None:
        """Return the one of these etcd members that all of them follow, or None if there is none or one is silent."""
        with suppress(OSError, HTTPException):
            statuses = {name: self._status(name) for name in members}
            followed = {each.get("leader") for each in statuses.values()}
            return next((name for name, each in statuses.items() if {each["header"]["member_id"]} == followed), None)
        return None

    def _others(self, member: str) -> list[str]:
        return [name for name in self.helpers if name != member]

    def _status(self, member: str) -> Any:
        return etcd.status(self.cluster[member].address)


def _outlasted(control: Control) -> str:
    time.sleep(control.for_s)
    control.await_writes(WRITES)
    return f"after {control.for_s:g} s, {WRITES} more writes were acknowledged"
