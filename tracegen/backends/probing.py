"""HTTP probes by which a backend checks links."""

import asyncio

from tracegen.backends.connection import HttpConnection
from tracegen.core.cluster import Crossing
from tracegen.core.errors import Lost, NotSent


async def cross(address: tuple[str, int], target: str, timeout_s: float) -> Crossing:
    """Send `GET target` to this address on a new connection."""
    connection = HttpConnection(*address)
    clock = asyncio.get_running_loop().time
    start_s = clock()
    try:
        await connection.request("GET", target, (), None, timeout_s)
    except (Lost, NotSent):
        took_s = clock() - start_s
        # a request that failed before its time-out met a broken connection
        return Crossing("broken" if took_s < timeout_s * 0.95 else "stalled", took_s * 1000)
    finally:
        connection.close()
    return Crossing("answered", (clock() - start_s) * 1000)


async def is_reset(address: tuple[str, int], timeout_s: float) -> bool:
    """Open a connection, send nothing, and return whether it is reset within this time."""
    reader, writer = await asyncio.open_connection(*address)
    try:
        async with asyncio.timeout(timeout_s):
            return await reader.read(1) == b""
    except ConnectionResetError:
        return True
    except TimeoutError:
        return False
    finally:
        writer.transport.abort()
