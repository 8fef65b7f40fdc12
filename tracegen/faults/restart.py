"""A graceful restart: on SIGTERM the node drains and stops; it is started again after a while."""

from tracegen.core.nemesis import FaultContext, Seen, start_gone


class Restart:
    """See `face.Nemesis`. `graceful` are the exit codes of a node that has stopped as it should."""

    def __init__(self, graceful: tuple[int, ...] = (0,)) -> None:
        self._graceful = graceful
        self._codes: dict[str, int] = {}

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            self._codes[node] = await context.cluster.terminate(node)

    async def hold(self, context: FaultContext) -> Seen:
        states = {node: context.cluster.state(node) for node in context.nodes}
        await context.wait_out()
        bit = all(states[node] == "gone" and self._codes[node] in self._graceful for node in context.nodes)
        return Seen(bit, ", ".join(f"{node} exit code {self._codes[node]}, {states[node]}" for node in context.nodes))

    async def heal(self, context: FaultContext) -> None:
        await start_gone(context)
