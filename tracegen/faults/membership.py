"""Changes of a cluster's membership, through the plug-in's `remove_node`, `add_node` and `members`."""

import asyncio
import random
from collections.abc import Callable
from dataclasses import replace
from typing import Final, Protocol

from tracegen.core.calling import call
from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError, NoEffect
from tracegen.core.nemesis import Capability, Effect, Nemesis
from tracegen.core.system import Node, System

POLL_S: Final = 0.2


class WithMembership(Cluster, Protocol):
    """A plug-in's cluster, whose nodes can be taken out of service and put back."""

    system: System

    def retire(self, node: str) -> None:
        """Take a node out of service, so that clients and other faults no longer use it."""

    def reinstate(self, node: str) -> None:
        """Put a retired or spare node into service, so that clients and faults use it."""

    async def halt(self, node: str) -> None:
        """Kill any remaining processes of a node. Unlike `kill`, this accepts a node that has already exited."""


class MembershipChange(Nemesis[WithMembership]):
    """Nodes are removed from the cluster and wiped. At the end each is added again, or a spare takes its place.

    A node is wiped only when `members` no longer lists it: an empty member could break any promise. A node that was
    out of service before is always added again itself, so that its files can be damaged again.
    """

    name = "membership"
    predicate = "is removed from the cluster, and replaced"
    needs = Capability.MEMBERSHIP
    is_one_shot = is_exclusive = stops_nodes = may_end_nodes = True

    async def inject(self) -> None:
        cluster, system = self.cluster, self.cluster.system
        self._retired: list[str] = []
        self._vacancies = 0
        self._failure = "the fault ended early"
        self._steps: list[str] = []
        if 2 * len(set(cluster.nodes) - set(self.nodes)) <= len(system.nodes):
            raise NoEffect(f"without {', '.join(self.nodes)}, no majority of the nodes would be in service")
        self._retired = [node for node in self.nodes if node in cluster.nodes]
        self._broken = set(self.nodes) - set(self._retired)
        for node in self._retired:
            cluster.retire(node)
        for node in self.nodes:
            members = await self._change(system.remove_node, node, is_member=False)
            self._retired = [each for each in self._retired if each != node]
            self._vacancies += 1
            await cluster.halt(node)
            files = await cluster.lose_disk(node)
            left = tuple(each for each in system.membership.members if each != node)
            system.membership = replace(system.membership, members=left)
            self._steps.append(f"{node} removed (members: {members}) and wiped ({files} files)")

    async def hold(self) -> Effect:
        await self.wait_out()
        rng = random.Random(self.seed)
        while self._vacancies:
            try:
                await self._add(rng)
            except HarnessError as error:
                self._failure = str(error)
                raise
            self._vacancies -= 1
        return Effect(True, "; ".join(self._steps))

    async def heal(self) -> None:
        for node in self._retired:  # it could not be removed
            self.cluster.reinstate(node)
        await self.start_stopped()
        if self._vacancies:
            raise HarnessError(f"no node was added in place of a removed one: {self._failure}")

    async def _add(self, rng: random.Random) -> None:
        system = self.cluster.system
        was = system.membership
        idle = [each for each in (*system.nodes, *system.spare_nodes) if each not in was.members]
        node = rng.choice([each for each in idle if each in self._broken] or idle)
        system.membership = replace(was, members=(*was.members, node), added=was.added | {node})
        if system.starts_before_add:
            await self.cluster.start_node(node)
        await self._change(system.add_node, node, is_member=True, waits_for_members=False)
        if not system.starts_before_add:
            await self.cluster.start_node(node)
        members = await self._change(None, node, is_member=True)
        self.cluster.reinstate(node)
        self._steps.append(f"{node} added (members: {members})")

    async def _change(
        self, hook: Callable[[Node], None] | None, node: str, *, is_member: bool, waits_for_members: bool = True
    ) -> str:
        """Request a change of membership, wait until `System.members` shows it, and return the members' names.

        The hook, if any, is called until it succeeds. `is_member` is the state that the node must reach. If
        `waits_for_members` is false, return "" as soon as the hook has succeeded.

        Raises:
            NoEffect: The change was not seen within `System.ready_s`.
        """
        system = self.cluster.system
        end_s, reason = self.now_s + system.ready_s, ""
        while self.now_s < end_s:
            try:
                if hook is not None:
                    await call(hook, system.cluster[node], timeout_s=system.ready_s)
                    hook = None
                if not waits_for_members:
                    return ""
            except HarnessError as error:  # it may have taken effect nevertheless
                reason = f"; the last error was: {error}"
            try:
                members = await call(_members, system, timeout_s=system.ready_s)
                if (node in members) == is_member:
                    return " ".join(members)
            except HarnessError as error:
                reason = f"; the last error was: {error}"
            await asyncio.sleep(POLL_S)
        raise NoEffect(f"{node} is {'not' if is_member else 'still'} a member after {system.ready_s:g} s{reason}")


def _members(system: System) -> list[str]:
    """Return the sorted names that `System.members` reports.

    Raises:
        HarnessError: A node in service is missing. A list of wrong names would otherwise pass for a removal.
    """
    found = system.members()
    members = [] if isinstance(found, str) else sorted(map(str, found))
    if not set(system.membership.in_service) <= set(members):
        wanted = ", ".join(system.membership.in_service)
        raise HarnessError(f"members returned {found!r}; it must be a list with the names {wanted}")
    return members


NEMESES: Final = (MembershipChange,)
