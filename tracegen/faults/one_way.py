"""A one-way failure: bytes pass from one node to another, but not back. Time-outs alone do not reveal which way failed.

With `stall`, requests in both directions go unanswered, so their results look alike. The probe tells the directions
apart by whether the bytes of a request arrive.
"""

from tracegen.core.nemesis import FaultContext, Seen, open_all, probe_results, try_all


class OneWay:
    """See `face.Nemesis`."""

    async def strike(self, context: FaultContext) -> None:
        for link in context.links:
            wire = context.cluster.wire(*link)
            if context.spec.how == "reset":
                wire.cut()
            else:
                wire.stall()

    async def hold(self, context: FaultContext) -> Seen:
        seen = await (_probe_cut(context) if context.spec.how == "reset" else _probe_stall(context))
        await context.wait_out()
        return seen

    async def heal(self, context: FaultContext) -> None:
        open_all(context)


async def _probe_cut(context: FaultContext) -> Seen:
    back = tuple((b, a) for a, b in context.links)
    crossings = await try_all(context, context.links + back)
    count = len(context.links)
    bit = (
        count > 0
        and all(crossing.result == "broken" for crossing in crossings[:count])
        and all(crossing.result == "answered" for crossing in crossings[count:])
    )
    return Seen(bit, probe_results(context.links + back, crossings))


async def _probe_stall(context: FaultContext) -> Seen:
    ways = (*context.links, *((b, a) for a, b in context.links))
    wires = [context.cluster.wire(*way) for way in ways]
    before = [wire.passed_bytes for wire in wires]
    await try_all(context, ways)
    passed = [wire.passed_bytes - was for wire, was in zip(wires, before, strict=True)]
    count = len(context.links)
    bit = count > 0 and not any(passed[:count]) and all(passed[count:])
    return Seen(bit, "passed: " + ", ".join(f"{a}>{b} {size} bytes" for (a, b), size in zip(ways, passed, strict=True)))
