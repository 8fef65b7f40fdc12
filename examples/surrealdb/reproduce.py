"""Concurrent increments that SurrealDB acknowledges and loses. Needs only `pip install surrealdb==2.0.0`.

    python reproduce.py [WRITERS [URL]]

Exits with 1 as soon as the counter differs from the number of acknowledged increments, and with 0 if it never does.
"""

import asyncio
import sys
from tempfile import TemporaryDirectory

from surrealdb import AsyncSurreal

ATTEMPTS = 20_000


async def main(writers: str = "8", url: str = "") -> int:
    """Increment a counter concurrently. Return 1 if it ever differs from the acknowledged count, else 0."""
    with TemporaryDirectory() as folder:
        async with AsyncSurreal(url or f"surrealkv://{folder}") as db:
            await db.use("test", "test")
            await db.query("CREATE counter:one SET n = 0")
            acknowledged = 0
            for _ in range(ATTEMPTS // int(writers)):
                updates = [db.query_raw("UPDATE ONLY counter:one SET n += 1") for _ in range(int(writers))]
                responses = [each["result"][0] for each in await asyncio.gather(*updates)]
                returned = sorted(each["result"]["n"] for each in responses if each["status"] == "OK")
                acknowledged += len(returned)
                stored = (await db.query_raw("RETURN counter:one.n"))["result"][0]["result"]
                if stored != acknowledged:
                    break
    print(f"{acknowledged} increments acknowledged, the counter is {stored}; the last round returned {returned}")
    return int(stored != acknowledged)


if __name__ == "__main__":
    sys.exit(asyncio.run(main(*sys.argv[1:])))
