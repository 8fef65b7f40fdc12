"""Slow links: bytes arrive late, but in order."""

from tracegen.core.nemesis import PATIENCE_S, Scene, Seen, open_all, probe_results, try_all


class Delay:
    """See `face.Nemesis`."""

    async def strike(self, scene: Scene) -> None:
        spec = scene.spec
        for link in scene.links:
            scene.cluster.wire(*link).delay(spec.delay_ms / 1000, spec.delay_jitter_ms / 1000, scene.seed)

    async def hold(self, scene: Scene) -> Seen:
        spec = scene.spec
        # a round trip, and some room for a busy machine
        patience_s = PATIENCE_S + 4 * (spec.delay_ms + spec.delay_jitter_ms) / 1000
        crossings = await try_all(scene, scene.links, patience_s)
        await scene.wait_out()
        bit = bool(crossings) and all(
            crossing.result == "answered" and crossing.took_ms >= spec.delay_ms for crossing in crossings
        )
        return Seen(bit, probe_results(scene.links, crossings))

    async def heal(self, scene: Scene) -> None:
        open_all(scene)
