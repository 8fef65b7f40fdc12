"""Wires the admin API, the audit log and the console of a running node."""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from impl.access.iam.directory import Directory
from impl.api.admin.api import DescriptionAdmin, admin_routes
from impl.api.admin.audit import AuditAdmin
from impl.api.admin.cluster import ClusterAdmin
from impl.api.admin.identity import IdentityAdmin
from impl.api.admin.limits import LimitsAdmin
from impl.api.admin.membership import MembershipAdmin
from impl.api.admin.nodes import NodesAdmin
from impl.api.admin.oversight import Oversight
from impl.api.admin.relay import RELAY, Relay
from impl.api.admin.traces import TracesAdmin
from impl.api.console.api import ConsoleApi
from impl.api.http.routes import Route
from impl.background import BackgroundTask, every
from impl.cluster.secret import Secret
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.config.tls import peer_context
from impl.environment import RealClock, RealRandom
from impl.node.membership.addresses import addresses
from impl.node.startup.running import Running
from impl.server.process import NodeProcess
from impl.services.admin.audit_log import AuditLog

AUDIT_EVERY_S: Final = 1.0
"""How often the audit events are written that no answer waits for."""
RELAYED_AT_ONCE_MAX: Final = 32


class Administration:
    """The administration of one node. Its `task` must be started, and `close` called."""

    def __init__(
        self,
        settings: Settings,
        running: Running,
        process: NodeProcess,
        identities: Directory,
        problems: Callable[[], Sequence[str]],
    ) -> None:
        """`problems` returns what other services have to add to the node's report."""
        node, clock = running.node, RealClock()
        self._settings = settings
        self._node = node
        self._tls = None if settings.peer_tls is None else peer_context(settings.peer_tls, is_server=False)
        self._threads = ThreadPoolExecutor(RELAYED_AT_ONCE_MAX, "relay")  # a silent node must not block others' threads
        self.process = process
        self.relay = Relay(node, self._send)
        directory = settings.audit.directory or settings.node(node.node_id).disks[0].path / "audit"
        self._log = AuditLog(directory, settings.audit.events_max)
        process.problems = lambda: [text for text in (self._log.trouble, *problems()) if text]
        self.task = BackgroundTask("audit", self._log.flush, every(clock, AUDIT_EVERY_S), waits_first=True)
        audit = AuditAdmin(self._log, node.node_id, self.relay, clock)
        limits = LimitsAdmin(node, identities, self.relay, clock)
        nodes = NodesAdmin(node, running.healer, running.liveness, process, settings, clock)
        traces = TracesAdmin(settings.trace, running.flush, self.relay, clock)
        whole = ClusterAdmin(node, nodes, self.relay, clock, running.moves.changes.progress)
        members = MembershipAdmin(node.node_id, running.moves)
        self._sections = (
            DescriptionAdmin(),
            IdentityAdmin(node.node_id, settings.s3.region, clock),
            whole,
            members,
            nodes,
            limits,
            audit,
            traces,
        )
        self._closing = (limits.close, nodes.close, traces.close)
        self._oversight = Oversight(
            audit, limits, audits_objects=settings.audit.objects, has_console=settings.console.enabled
        )
        self.collectors = (self._log, limits)

    def routes(self, *sections: object) -> tuple[Route, ...]:
        """The routes of the admin API, unguarded. `sections` are those that need other parts of the server."""
        return admin_routes((*self._sections, *sections), self.relay)

    def around(self, routes: Sequence[Route]) -> tuple[Route, ...]:
        """All routes of the node, audited and limited; and those of the console, which are for everybody."""
        console = ConsoleApi(self._settings.s3.region, RealClock(), RealRandom())
        return (*(console.routes() if self._settings.console.enabled else ()), *self._oversight.around(routes))

    async def close(self) -> None:
        """End what runs in the background, and close the audit log."""
        for close in self._closing:
            close()
        self._threads.shutdown(wait=False, cancel_futures=True)
        await self._log.close()

    async def _send(self, node_id: str, body: bytes) -> bytes:
        from impl.server.asking import ask  # late: a plain start needs no HTTP client

        address = Address(*addresses(self._settings, self._node.membership(), [node_id])[node_id])
        secret = Secret(self._settings.auth.cluster_secret)
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._threads, ask, address, "POST", RELAY, secret, self._tls, body)
