"""SIGKILL: the process ends between two instructions, and loses everything that it had not written."""

import signal

from tracegen.core.nemesis import FaultContext, Seen, start_gone


class Kill:
    """See `face.Nemesis`."""

    def __init__(self) -> None:
        self._codes: dict[str, int] = {}

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            self._codes[node] = await context.cluster.kill(node)

    async def hold(self, context: FaultContext) -> Seen:
        await context.wait_out()
        states = {node: context.cluster.state(node) for node in context.nodes}
        bit = all(states[node] == "gone" and self._codes[node] == -signal.SIGKILL for node in context.nodes)
        return Seen(bit, ", ".join(f"{node} exit code {self._codes[node]}, {states[node]}" for node in context.nodes))

    async def heal(self, context: FaultContext) -> None:
        await start_gone(context)
