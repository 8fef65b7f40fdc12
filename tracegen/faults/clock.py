"""Faults of a node's wall clock. Nothing may depend on it for order or time-outs."""

from typing import Final, Protocol

from tracegen.core.cluster import Cluster
from tracegen.core.nemesis import Capability, Effect, Nemesis


class WithClocks(Cluster, Protocol):
    """A cluster whose nodes' wall clocks can be set wrong."""

    def set_skew_ms(self, node: str, skew_ms: float) -> None:
        """Set a node's wall clock `skew_ms` ahead of the true time, or behind it if negative. 0 corrects it."""

    async def stamped_skew_ms(self, node: str) -> float | None:
        """Return how far the node's last reported time was ahead of the true time, or None if it reported none."""


class _ClockFault(Nemesis[WithClocks]):
    needs = Capability.CLOCK
    may_hit_all = True

    def set_skew_ms(self, skew_ms: float) -> None:
        for node in self.nodes:
            self.cluster.set_skew_ms(node, skew_ms)

    async def probe(self, least_ms: float) -> Effect:
        """Report whether every target's clock is seen to be wrong by at least `least_ms`, in either direction."""
        stamped = {node: await self.cluster.stamped_skew_ms(node) for node in self.nodes}
        details = (
            f"{node} {'wrote no time' if skew_ms is None else f'wrote a time that is {skew_ms:+,.0f} ms off'}"
            for node, skew_ms in stamped.items()
        )
        return Effect(all(each is not None and abs(each) >= least_ms for each in stamped.values()), ", ".join(details))

    async def heal(self) -> None:
        self.set_skew_ms(0.0)


class ClockJump(_ClockFault):
    """A fault in which a node's wall clock jumps by `skew_ms`, and jumps back at the end."""

    name = "clock_jump"
    predicate = "has its clock jump"
    parameters = ("skew_ms", "when")

    async def inject(self) -> None:
        self.set_skew_ms(self.spec.skew_ms)

    async def hold(self) -> Effect:
        await self.wait_out()
        return await self.probe(abs(self.spec.skew_ms) / 2)


class ClockSkew(_ClockFault):
    """A fault in which a node's wall clock drifts in steps by up to `skew_ms`, and is corrected at the end."""

    name = "clock_skew"
    predicate = "has a drifting clock"
    parameters = ("skew_ms", "period_s")

    async def hold(self) -> Effect:
        spec, began_s = self.spec, self.now_s
        while (now_s := self.now_s) < self.end_s:
            share = (now_s - began_s) / spec.for_s
            self.set_skew_ms(spec.skew_ms * share)
            await self.sleep(min(spec.period_s, self.end_s - now_s))
        return await self.probe(abs(spec.skew_ms) / 10)


NEMESES: Final = (ClockJump, ClockSkew)
