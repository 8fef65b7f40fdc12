"""Makes a node of embedded SurrealDB: each line that it receives is a statement, and each answer a line of JSON.

Run by the interpreter that has SurrealDB, as `python server.py HOST PORT URL`. It knows nothing of the harness.
"""

import asyncio
import json
import sys

from surrealdb import AsyncSurreal


async def main(host: str, port: str, url: str) -> None:
    """Serve the database at `url` over TCP forever. The port opens last, as the harness takes that for readiness."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async for line in reader:
            (response,) = (await db.query_raw(line.decode()))["result"]
            writer.write(json.dumps([response["status"], response["result"]]).encode() + b"\n")
        writer.close()

    async with AsyncSurreal(url) as db:
        await db.use("test", "test")
        await db.query("DEFINE TABLE IF NOT EXISTS list")
        server = await asyncio.start_server(serve, host, int(port))
        await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
