"""The workload of a scenario with `[shared_origin]`: clients of two shared buckets, and one of their common origin.

Each attachment has its own index and pages, so the buckets are two sites. The history also gets the
origin's log, for `checker/systems/amberio/shared_cache.py`.
"""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from checker.systems.amberio.shared_cache import VERSION
from tracegen.amberio import CACHE_MANIFEST_NAME
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.probes import until_connected
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.cluster.scripting import TIMEOUT_S
from tracegen.amberio.load.origin_audit import remaining_link
from tracegen.amberio.load.shared_origin.events import OriginEvents
from tracegen.amberio.load.shared_origin.requests import (
    ASKING_MIX,
    DIRECT,
    OPERATOR_MIX,
    READ_MIX,
    WRITE_MIX,
    Client,
    Requests,
)
from tracegen.amberio.load.shared_origin.slow_link import SlowLinkAudit
from tracegen.amberio.load.workload.mix import pause
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, AmberioScenario
from tracegen.core.calling import together
from tracegen.core.cluster import ControlledOrigin, Outage, PluginCluster
from tracegen.core.workload import LoadPhase, RunContext, Workload

SITES: Final = ("east", "west")
FINAL_DEADLINE_S: Final = 10.0
"""The timeout of each request in the final checks.

It is longer than during the load, because a node with small limits needs many fetches for a large object.
"""
ROOMY_BYTES: Final = 2**26
"""The size of a cache that holds everything that a run reads and writes."""
OUTAGE_TTL_S: Final = 30.0
"""The shortest TTL that outlasts the final outage."""
RESPONSE_DELAY_S: Final = 0.2
"""The delay of the origin's responses while events are meant to overtake them."""
UNUSED_KEY: Final = "unused"
PAUSE_S_MAX: Final = 6.0
PERIOD_S_MAX: Final = 1.5
RARE: Final = 0.02
"""The factor for the weight of the requests that a period all but leaves out."""


class _Period(NamedTuple):
    """A time with one mix of requests. It ends at `end_us`, or when the number of healed faults is not `healed`."""

    mix: Mapping[str, float]
    end_us: float
    healed: int


class SharedBucketClients(Workload):
    """A workload with clients of two buckets that cache the same origin, and a client that writes there directly.

    The direct client bypasses the cluster and all faults.
    """

    def __init__(
        self,
        scenario: AmberioScenario,
        context: RunContext,
        deployment: Deployment,
        mutants: Sequence[str],
    ) -> None:
        assert scenario.shared_origin is not None
        self._scenario, self._origin, self._load = scenario, scenario.shared_origin, scenario.workload
        self._cluster, self._recorder = context.cluster, context.recorder
        self._operator = Operator(deployment)
        self._mutants = mutants
        self._rng = rng = random.Random(f"{scenario.seed}/shared")
        self._healed = context.faults
        self._period = _Period({}, 0, 0)
        self._requests = Requests(scenario, context, deployment, rng)
        self._keys = self._requests.keys
        self._events = (
            OriginEvents(SITES, context, deployment, self._requests, rng) if self._origin.sends_events else None
        )

    async def set_up(self) -> None:
        if isinstance(self._cluster, PluginCluster):
            await self.until_recovered()
        assert self._cluster.origin is not None
        for node in self._cluster.nodes:
            self._cluster.origin.route(node).flaw = self._origin.flaw
        for site in SITES:
            settings: dict[str, Any] = {"ttl_s": self._origin.ttl_s, "serves_stale": self._origin.serves_stale}
            settings |= self._events.settings(site) if self._events else {}
            origin = await self._requests.trace.attach(self._operator, site, **location(KEY_PREFIX), **settings)
            self._requests.may_hide_keys |= origin.get("merges_slashes", False)
        if self._origin.pins:
            await self._pin()

    async def run(self, phase: LoadPhase) -> None:
        rng, clock, load = self._rng, self._recorder.clock, self._load
        end_us = clock.now_us() + self._scenario.duration_s * 1e6

        async def client(number: int, site: str) -> None:
            while clock.now_us() < end_us or phase.is_load_extended():
                mix = self._mix()
                kinds = list(WRITE_MIX if site == DIRECT else mix)
                (kind,) = rng.choices(kinds, [mix[each] for each in kinds])
                key = rng.choice(self._keys[: load.hot_keys or None] if rng.random() < load.hot_share else self._keys)
                reads_back = site != DIRECT and kind != "get" and rng.random() < 0.5
                for each in (kind, rng.choice(("get", "get", "list", "browse"))) if reads_back else (kind,):
                    await self._requests.perform(Client(f"{site}-{number}", site, load.deadline_s), each, key)
                if self._events and site == DIRECT:
                    self._events.announce(key)
                await pause(load, rng.expovariate(1) * load.think_ms / 1000 * (3 if site == DIRECT else 1))

        busy = [SITES[0]] * load.clients_per_node * len(self._cluster.nodes)
        await together(itertools.starmap(client, enumerate((DIRECT, SITES[1], SITES[1], *busy))))

    async def until_recovered(self) -> None:
        await until_connected(self._cluster)

    async def stop(self) -> list[str]:
        """Require that transfers finish on a link that has stayed slow, and then lift the link's limit.

        The result is always empty, because `post_mortem` reports the problems.
        """
        with remaining_link(self._cluster) as link:
            if link:
                audit = SlowLinkAudit(self._scenario, link, self._requests, self._operator)
                for site in SITES:  # An old pin would count as ready until its next round.
                    await self._unpin(site)
                can_pin = self._origin.pins and self._origin.cache_bytes >= ROOMY_BYTES
                await audit.check_downloads(SITES, SITES[0] if can_pin else None)
                await self._unpin(SITES[0])  # The final outage needs a pin whose entries are younger than the TTL.
                await audit.check_uploads(SITES[1])
        return []

    async def final(self) -> list[str]:
        """Check that both buckets can read and write every key after the faults are healed.

        If the settings allow it, first check the effect of events, and that the cache outlasts an outage of the origin.
        If the TTL is at most a second, also make the origin deny access, and check that expired entries are not served.
        The result is always empty, because `post_mortem` reports the problems.
        """
        origin = self._cluster.origin
        assert origin is not None
        if self._events:
            await self._check_events(origin, self._events)
        outlasts_outage = self._origin.serves_stale or self._origin.ttl_s >= OUTAGE_TTL_S
        if self._origin.pins and await self._is_pin_ready() and outlasts_outage:
            await self._check_pinned_outage(origin)
        elif outlasts_outage and self._origin.cache_bytes >= ROOMY_BYTES:
            await self._check_outage(origin)
        for site in SITES:
            await self._unpin(site)
        for site, key in itertools.product(SITES, self._keys):
            for kind in ("get", "put", "get"):
                await self._insist(kind, site, key)
        if self._origin.ttl_s <= 1:
            self._requests.nemeses.add("origin_refuse")
            for node in self._cluster.nodes:
                origin.route(node).faults.refuse = 1.0
            await asyncio.sleep(self._origin.ttl_s)
            for key in self._keys:
                await self._insist("get", SITES[0], key, (403,))
        # a node waits longer for a response that was silently dropped than the audit of leaks does
        for node in self._cluster.nodes:
            origin.end_hanging_requests(node)
        for link in itertools.permutations(self._cluster.nodes, 2) if "mangle" in self._requests.nemeses else ():
            self._cluster.wire(*link).drop_connections()
        return []

    async def tear_down(self) -> None:
        if self._events:
            self._events.cancel()
        for change in self._cluster.origin.changes() if self._cluster.origin else ():
            if not change.is_refused and (key := change.key.removeprefix(KEY_PREFIX)) in self._keys:
                at_us = self._recorder.clock.us_at(change.at_s)
                self._requests.record(
                    VERSION,
                    key,
                    client=DIRECT,
                    argument={"stamp": change.generation},
                    result={"etag": change.etag or "", "modified_s": change.modified_s},
                    outcome="ok",
                    invoke_us=at_us,
                    return_us=at_us,
                )

    def post_mortem(self) -> list[str]:
        return self._requests.problems

    def report_fields(self) -> Mapping[str, object]:
        return {"manifest": CACHE_MANIFEST_NAME, "mutants": tuple(self._mutants)}

    def _mix(self) -> Mapping[str, float]:
        """Return the current weight of each kind of request.

        The weights are drawn anew for each period, so that folders fill up and empty. After a fault, clients usually
        just read from the cache, because any other request would replace a wrong entry before a client has seen it.
        """
        rng, now_us = self._rng, self._recorder.clock.now_us()
        if (follows_fault := len(self._healed) != self._period.healed) or now_us >= self._period.end_us:
            mix, is_quiet = dict[str, float](), follows_fault and rng.random() < 0.8
            for group in (READ_MIX, ASKING_MIX, WRITE_MIX, OPERATOR_MIX):
                scale = 1 if group is READ_MIX else RARE if is_quiet else rng.choice((RARE, 1, 1, 3))
                mix |= {kind: scale * weight * rng.choice((RARE, 1, 1)) for kind, weight in group.items()}
            self._period = _Period(mix, now_us + rng.uniform(0, PERIOD_S_MAX) * 1e6, len(self._healed))
        return self._period.mix

    async def _check_events(self, origin: ControlledOrigin, events: OriginEvents) -> None:
        """Check that the cache reflects every acknowledged event.

        All keys are read after each of these situations: the load with its faults, events that overtake responses of
        the origin, and events that are followed by a power cut.

        The history shows whether the responses are right. The reads of the load prove nothing about events, because a
        node that cannot reach the origin responds as if there had been none.
        """
        await events.until_acknowledged()
        await self._read_through_healthy_links()
        for kind in ("revalidate", "rebrowse"):
            self._delay_responses(origin, RESPONSE_DELAY_S)
            reads = [self._insist(kind, site, key) for site, key in itertools.product(SITES, self._keys)]
            await together([*reads, self._change_every_key(events)])
            self._delay_responses(origin, 0)
            await self._read_through_healthy_links()
        if self._scenario.cluster.engine != "memory":
            await self._change_every_key(events)
            await self._disturb("power cut", self._cluster.nodes)
            await self._read_through_healthy_links()
        self._requests.is_origin_reachable = False
        for site in SITES:  # The audit of leaks would wait for the long polls.
            await self._operator.call("admin:ChangeOrigin", bucket=site, event_queue_url="")

    async def _change_every_key(self, events: OriginEvents) -> None:
        for key in self._keys:
            await asyncio.sleep(RESPONSE_DELAY_S / len(self._keys))
            await self._insist(self._rng.choice(("put", "put", "delete")), DIRECT, key, (200, 204))
            events.announce(key)
        await events.until_acknowledged()

    def _delay_responses(self, origin: ControlledOrigin, delay_s: float) -> None:
        for faults in (origin.route(node).faults for node in self._cluster.nodes):
            faults.slow_s, faults.slow_jitter_s, faults.slows_responses = delay_s, 0, True

    async def _read_through_healthy_links(self) -> None:
        """Wait until every member reaches the origin, and then read each key from the cache in a random way."""
        members = [each["member"]["node"] for each in (await self._operator.membership())["members"]]
        for site, node in itertools.product(SITES, members):
            await self._insist("tagging", site, UNUSED_KEY, node=node)
        self._requests.is_origin_reachable = True
        for site, key in itertools.product(SITES, self._keys):
            await self._insist(self._rng.choice(("get", "head", "browse")), site, key)

    async def _check_outage(self, origin: ControlledOrigin) -> None:
        """Read and list everything, cut off the origin, disturb some nodes, and require the same reads and any list.

        The history shows whether the responses are right. A kill may lose the latest pages, but not the index.
        """
        rng, site, nodes = self._rng, SITES[0], self._cluster.nodes
        await self._insist("list_all", site, "")
        missing = set[str]()
        for key in self._keys:
            for kind in ("get", rng.choice([*READ_MIX, *ASKING_MIX])):
                if await self._insist(kind, site, key, (200, 206, 404, 416)) == 404:
                    missing.add(key)
        outage: Outage = rng.choice(("refuses", "silent"))
        for node in nodes:
            origin.route(node).faults.outage = outage
        for kind in rng.sample([*ASKING_MIX, *WRITE_MIX], 2):  # A request that fails must not spoil the cache.
            await self._requests.perform(Client("final", site, self._load.deadline_s), kind, rng.choice(self._keys))
        how = "pause" if self._scenario.cluster.engine == "memory" else rng.choice(("pause", "restart", "kill"))
        await self._disturb(how, rng.choice((nodes, [rng.choice(nodes)])))
        reads = itertools.product(("list", "head" if how == "kill" else "get"), self._keys)
        when = f" in an outage, after a {how}"
        await together(
            self._insist(kind, site, key, self._outage_statuses(kind, key) if key in missing else (200, 404), when)
            for kind, key in reads
        )
        for node in nodes:
            origin.route(node).faults.outage = None
            origin.end_hanging_requests(node)

    async def _pin(self) -> None:
        """Pin the whole first bucket. A small cache may refuse that, and the response may be lost."""
        client, interval_s = Client("operator", SITES[0], FINAL_DEADLINE_S), self._rng.choice((1, 300))
        await self._requests.operate(client, "PinCache", "", interval_s=interval_s)

    async def _unpin(self, site: str) -> None:
        """Remove a bucket's pins, whose rounds the audit of leaks would take for requests that never end."""
        for prefix in (await self._operator.call("admin:GetCacheStatus", bucket=site))["origin"].get("pins", ()):
            await self._operator.call("admin:PinCache", bucket=site, prefix=prefix, is_pinned=False)

    async def _is_pin_ready(self) -> bool:
        """Return whether the first bucket's pin becomes ready, which it must if the cache has space for everything."""
        if await self._operator.await_pin(SITES[0], "") is None:
            await self._pin()
        pin = await self._operator.await_pin(SITES[0], "")
        if pin and not pin["is_ready"] and self._origin.cache_bytes >= ROOMY_BYTES:
            self._requests.problems.append(f"the pin does not become ready: {pin['reasons']}")
        return bool(pin and pin["is_ready"])

    async def _check_pinned_outage(self, origin: ControlledOrigin) -> None:
        """Check the promise of a ready pin (docs/operate/pins.md), after other data has tried to displace it.

        All nodes may lose power in the outage, and one stays down if the cluster can spare it.
        """
        rng, site, shape = self._rng, SITES[0], self._scenario.cluster
        for key in self._keys:
            await self._insist("get", SITES[1], key)
        await self._operator.call("admin:EvictCache", bucket=site)
        outage: Outage = rng.choice(("refuses", "silent"))
        for node in self._cluster.nodes:
            origin.route(node).faults.outage = outage
        if shape.engine != "memory":
            await self._disturb(rng.choice(("kill", "power cut", "power cut")), self._cluster.nodes)
        membership = await self._operator.membership()
        nodes = [each["member"]["node"] for each in membership["members"]]
        can_spare_a_node = membership["factor"] > membership["write_quorum"]
        stopped = [nodes.pop(rng.randrange(len(nodes)))] if can_spare_a_node else []
        await self._operator.stop(*stopped)
        when, reads = f" below a ready pin, without {stopped}", itertools.product(("list", "head", "get"), self._keys)
        await together(
            self._insist(kind, site, key, self._outage_statuses(kind, key), when, rng.choice(nodes))
            for kind, key in reads
        )
        await self._operator.launch(*stopped)
        for node in self._cluster.nodes:
            origin.route(node).faults.outage = None
            origin.end_hanging_requests(node)
        await until_connected(self._cluster)

    def _outage_statuses(self, kind: str, key: str) -> Sequence[int]:
        """Return the HTTP statuses that are correct for a request while the origin is unreachable.

        Some origins omit the key `a/b` from their lists if the key `a` exists. The cache then cannot know that `a/b` is
        missing, so a read may get 503.
        """
        is_below_a_key = any(key.startswith(f"{other}/") for other in self._keys)
        return (200, 404, 503) if kind != "list" and self._requests.may_hide_keys and is_below_a_key else (200, 404)

    async def _disturb(self, how: str, nodes: Sequence[str]) -> None:
        if how == "pause":
            for node in nodes:
                self._cluster.pause(node)
            await asyncio.sleep(self._rng.uniform(0, PAUSE_S_MAX))
            for node in nodes:
                self._cluster.resume(node)
        else:
            ends: Mapping[str, Callable[[str], Awaitable[object]]] = {
                "restart": self._operator.stop,
                "kill": self._cluster.kill,
                "power cut": self._operator.cut_power,
            }
            await asyncio.gather(*map(ends[how], nodes))
            await self._operator.launch(*nodes)
        await until_connected(self._cluster)

    async def _insist(
        self, kind: str, site: str, key: str, statuses: Sequence[int] = (200, 404), when: str = "", node: str = ""
    ) -> int | None:
        """Repeat a request until its response has one of the `statuses`, and return that status.

        After TIMEOUT_S, record a problem and return None. Once the run has a problem, send nothing and return None.
        """
        client, clock = Client("final", site, FINAL_DEADLINE_S, node), asyncio.get_running_loop().time
        end_s = clock() + TIMEOUT_S
        if self._requests.problems:  # The run has failed, and more waiting would hide the reason behind a timeout.
            return None
        while (status := await self._requests.perform(client, kind, key)) not in statuses:
            if clock() > end_s:
                self._requests.problems.append(f"a {kind} of {site}/{key} gets {status} for {TIMEOUT_S:g} s{when}")
                return None
            await asyncio.sleep(1.0)
        return status
