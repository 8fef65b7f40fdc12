"""Slow links: bytes arrive late, but in order."""

from tracegen.core.nemesis import TIMEOUT_S, FaultContext, Seen, open_all, probe_results, try_all


class Delay:
    """See `face.Nemesis`."""

    async def strike(self, context: FaultContext) -> None:
        spec = context.spec
        for link in context.links:
            context.cluster.wire(*link).delay(spec.delay_ms / 1000, spec.delay_jitter_ms / 1000, context.seed)

    async def hold(self, context: FaultContext) -> Seen:
        spec = context.spec
        # a round trip, and some room for a busy machine
        timeout_s = TIMEOUT_S + 4 * (spec.delay_ms + spec.delay_jitter_ms) / 1000
        crossings = await try_all(context, context.links, timeout_s)
        await context.wait_out()
        bit = bool(crossings) and all(
            crossing.result == "answered" and crossing.took_ms >= spec.delay_ms for crossing in crossings
        )
        return Seen(bit, probe_results(context.links, crossings))

    async def heal(self, context: FaultContext) -> None:
        open_all(context)
