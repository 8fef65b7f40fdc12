"""Lossy links: some packets are dropped, and TCP must retransmit them. It takes effect if packets were dropped."""

from tracegen.core.nemesis import Scene, Seen, open_all
from tracegen.faults.powers import with_lossy_links


class Loss:
    """See `face.Nemesis`."""

    async def strike(self, scene: Scene) -> None:
        for link in scene.links:
            with_lossy_links(scene).lose(*link, scene.spec.drop_share)

    async def hold(self, scene: Scene) -> Seen:
        await scene.wait_out()
        lost = {link: with_lossy_links(scene).lost_packets(*link) for link in scene.links}
        details = (f"{source}>{target} lost {count} packets" for (source, target), count in lost.items())
        return Seen(bool(lost) and all(lost.values()), ", ".join(details))

    async def heal(self, scene: Scene) -> None:
        open_all(scene)
