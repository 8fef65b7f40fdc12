"""Lossy links: some packets are dropped, and TCP must retransmit them. It takes effect if packets were dropped."""

from tracegen.core.nemesis import FaultContext, Seen, open_all
from tracegen.faults.powers import with_lossy_links


class Loss:
    """See `face.Nemesis`."""

    async def strike(self, context: FaultContext) -> None:
        for link in context.links:
            with_lossy_links(context).lose(*link, context.spec.drop_share)

    async def hold(self, context: FaultContext) -> Seen:
        await context.wait_out()
        lost = {link: with_lossy_links(context).lost_packets(*link) for link in context.links}
        details = (f"{source}>{target} lost {count} packets" for (source, target), count in lost.items())
        return Seen(bool(lost) and all(lost.values()), ", ".join(details))

    async def heal(self, context: FaultContext) -> None:
        open_all(context)
