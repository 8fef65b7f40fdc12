"""The clients of the fault `rivals`, each of which writes or deletes one path while a node's task is held."""

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Final

from tracegen.amberio.load.workload.client import ObjectClient, Shared
from tracegen.amberio.load.workload.mix import Mix, Script, think
from tracegen.amberio.load.workload.prefill import FOREVER_US
from tracegen.amberio.scenarios.operations import Listed

KINDS: Final = ("put", "put", "delete")


async def send_rivals(
    watch_holds: Callable[[Callable[[str, str], None]], None], shared: Shared, duration_s: float
) -> None:
    """Send a competing put or delete whenever a node's task is suspended at a trace event for a client's path.

    Each write goes through another node if there is one. New writes begin for `duration_s`.

    Args:
        watch_holds: `Deployment.watch_holds`, which registers a callback for the node and path of each suspension.
    """
    held: asyncio.Queue[tuple[str, str]] = asyncio.Queue()
    rng = random.Random(f"{shared.seed}/rivals")
    sizes = Mix(shared.workload, shared.keys, rng)

    async def write(name: str, held_node: str, path: str) -> None:
        node = rng.choice([each for each in shared.cluster.nodes if each != held_node] or [held_node])
        key, size_bytes = path.removeprefix(shared.prefix), sizes.next().size_bytes
        script = Script([Listed(0, name, node, rng.choice(KINDS), key=key, op=1, size_bytes=size_bytes)], shared.prefix)
        await ObjectClient(name, node, shared, script).run(FOREVER_US, think)

    watch_holds(lambda node, path: held.put_nowait((node, path)) if path in shared.keys else None)
    async with asyncio.TaskGroup() as writes:
        with suppress(TimeoutError):
            async with asyncio.timeout(duration_s):
                for number in count(1):
                    writes.create_task(write(f"rival-{number}", *await held.get()))
