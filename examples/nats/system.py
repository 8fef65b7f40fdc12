"""NATS JetStream: three servers, and one stream with a replica on each. See README.md."""

import asyncio
import json
import time
import uuid
from contextlib import closing
from typing import Any

import nats
from nats.js.api import AckPolicy, ConsumerConfig, DiscardPolicy
from nats.js.errors import APIError

from tracegen.core.system import Call, Client, ClientSession, Generator, Node, System, program

STREAM = "tested"
TIMEOUT_S = 2.0
BLOCK_MESSAGES = 900
"""A number of messages that overfills one 32 kB storage block, the size used if `max_bytes` is at most 128 kB."""
FINAL_READS = 5
"""The number of final reads at each node. There are several because NATS chooses the replica that serves a read."""


def publish(session: ClientSession) -> None:
    session.invoke("add", STREAM, session.unique())


def fill_block(session: ClientSession) -> None:
    for _ in range(BLOCK_MESSAGES):
        publish(session)


def read_stream(session: ClientSession) -> None:
    for _ in range(FINAL_READS):
        session.insist("read", STREAM)


class Nats(System):
    """The plug-in for NATS JetStream, with NATS's option names and defaults. A full stream rejects new messages."""

    ports = ("client", "route")
    workloads = (
        Generator("publish", "set", publish, read_stream),
        Generator("fill-and-publish", "set", publish, read_stream, first=fill_block),
    )
    faults = ("kill", "pause", "partition")
    options = {"sync_interval": "2m", "max_bytes": "-1"}

    def prepare(self, node: Node) -> None:
        config = {
            "server_name": node.name,
            "listen": str(node.address),
            "jetstream": {"store_dir": str(node.data), "sync_interval": self.options["sync_interval"]},
            "cluster": {
                "name": "tested",
                "listen": str(node.listen["route"]),
                "advertise": str(node.advertised["route"]),
                "routes": [f"nats://{each.advertised['route']}" for each in self.cluster.values() if each is not node],
            },
        }
        (node.home / "nats.conf").write_text(json.dumps(config, indent=2))

    def command(self, node: Node) -> list[str]:
        return [program("nats-server", "nats-server, 2.10 or later"), "--config", "nats.conf"]

    def set_up(self) -> None:
        """Create the replicated stream, retrying until the servers have elected a leader that knows all of them."""
        end_s = time.monotonic() + self.ready_s
        with closing(JetStream(self.cluster["n1"])) as client:
            while True:
                try:
                    return client.create_stream(len(self.nodes), int(self.options["max_bytes"]))
                except (APIError, TimeoutError):
                    if time.monotonic() > end_s:
                        raise
                    time.sleep(0.2)

    def client(self, node: Node) -> Client:
        return JetStream(node)


class JetStream(Client):
    """A JetStream client with its own event loop for the asynchronous driver. Any error leaves the outcome unknown."""

    def __init__(self, node: Node) -> None:
        self._runner = asyncio.Runner()
        try:
            self._connection = self._runner.run(connect(node))
        except Exception:
            self._runner.close()
            raise
        self._stream = self._connection.jetstream(timeout=TIMEOUT_S)

    def create_stream(self, replicas: int, max_bytes: int) -> None:
        self._runner.run(
            self._stream.add_stream(name=STREAM, num_replicas=replicas, max_bytes=max_bytes, discard=DiscardPolicy.NEW)
        )

    def invoke(self, call: Call) -> Any:
        if call.function == "read":
            return self._runner.run(self._read())
        self._runner.run(self._stream.publish(STREAM, str(call.argument).encode()))
        return None

    def close(self) -> None:
        with self._runner:
            self._runner.run(self._connection.close())

    async def _read(self) -> list[int]:
        """Publish a marker and return all values before it, so that a replica which merely lags omits none."""
        marker = f"marker {uuid.uuid4()}".encode()
        await self._stream.publish(STREAM, marker)
        config = ConsumerConfig(ack_policy=AckPolicy.NONE, mem_storage=True)
        subscription = await self._stream.subscribe(STREAM, stream=STREAM, config=config)
        values = []
        while (body := (await subscription.next_msg(TIMEOUT_S)).data) != marker:
            if not body.startswith(b"marker"):
                values.append(int(body))
        await subscription.unsubscribe()
        return values


async def connect(node: Node) -> nats.NATS:
    """Open a NATS connection to this node alone. The connection never reconnects, so it never repeats a message."""

    async def ignore(error: Exception) -> None:
        """Discard an error, for which the driver would log a traceback. The affected operation fails anyway."""

    return await nats.connect(
        f"nats://{node.address}",
        allow_reconnect=False,
        max_reconnect_attempts=1,
        reconnect_time_wait=0,
        error_cb=ignore,
    )
