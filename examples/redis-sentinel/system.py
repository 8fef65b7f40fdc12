"""Redis with two replicas, and three Sentinels that promote one of them when the master is gone. See README.md."""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tracegen.clients.generators import GENERATORS
from tracegen.core.control import Control
from tracegen.core.errors import HarnessError
from tracegen.core.system import Call, Client, ClientSession, Node, Refused, System, program

NAME = "tested"
TIMEOUT_S = 1.0
WAIT_MS = 300
UNREPLICATED_WRITES = 20


def add(session: ClientSession) -> None:
    """Add a unique value to a set, without reading it: even with WAIT, a read may see an unreplicated write."""
    session.invoke("add", session.key(), session.unique())


class RedisSentinel(System):
    """The plug-in for Redis with Sentinel. Writes are synced before the reply, so only a failover can lose them.

    The option `wait` is the number of replicas that WAIT must report before a write counts as acknowledged.
    """

    helpers = ("s1", "s2", "s3")
    workloads = ("set", replace(GENERATORS["set"], name="add-only", step=add))
    faults = ("failover",)
    options = {"wait": "0"}
    starts_in_order = True

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        super().__init__(name, folder, options)
        if self.options["wait"] not in ("0", "1", "2"):
            raise HarnessError(f"wait is {self.options['wait']!r}; use a number of replicas: 0, 1 or 2")

    def prepare(self, node: Node) -> None:
        config = node.home / "redis.conf"
        if not config.exists():  # Redis and Sentinel record the current master in it
            config.write_text("\n".join(self._settings(node)) + "\n")

    def command(self, node: Node) -> list[object]:
        mode = ["--sentinel"] if node.name in self.helpers else []
        return [program("redis-server", "redis-server"), node.home / "redis.conf", *mode]

    def is_ready(self, node: Node) -> bool:
        """Return whether the node answers and, if a replica, is linked to its master, as promotion requires."""
        return bool(self._ask(node.name, "INFO").get("master_link_status") != "down")

    def client(self, node: Node) -> Client:
        return SentinelClient(self)

    def leader(self) -> str:
        """Return the name of the node that most Sentinels report as the master."""
        votes = Counter(self._ask(each, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)[1] for each in self.helpers)
        ((port, _),) = votes.most_common(1)
        return next(name for name in self.nodes if self.cluster[name].advertised["client"].port == int(port))

    def own_faults(self) -> dict[str, Callable[[Control], str]]:
        return {"failover": self.failover}

    def failover(self, control: Control) -> str:
        """Cut the master off from its replicas, then from the Sentinels until it is replaced. Return a description."""
        old = control.until("a master with two replicas", self._stable_master)
        control.isolate(old, *self.nodes)
        wanted = self._writes(old) + UNREPLICATED_WRITES
        control.until("writes that no replica has", lambda: self._writes(old) >= wanted)
        control.isolate(old)
        control.until("a promotion", lambda: self.leader() != old)
        control.heal()
        new = control.until("the old master's demotion", self._stable_master)
        return f"{old} took writes while cut off; the Sentinels promoted {new}, and made {old} its replica"

    def _writes(self, name: str) -> int:
        return int(self._ask(name, "INFO", "commandstats")["cmdstat_sadd"]["calls"])

    def _stable_master(self) -> str | None:
        master = self.leader()
        replicas = [self._ask(name, "INFO", "replication") for name in self.nodes if name != master]
        return master if all(each.get("master_link_status") == "up" for each in replicas) else None

    def _ask(self, name: str, *command: str) -> Any:
        with connect(self.cluster[name]) as server:
            return server.execute_command(*command)

    def _settings(self, node: Node) -> list[str]:
        own, master = node.advertised["client"], self.cluster["n1"].advertised["client"]
        common = [f"bind {node.address.host}", f"port {node.address.port}", f'dir "{node.data}"']
        if node.name in self.helpers:
            return [
                *common,
                f"sentinel announce-port {own.port}",
                f"sentinel monitor {NAME} {master.host} {master.port} 2",
                f"sentinel down-after-milliseconds {NAME} 2000",
                f"sentinel failover-timeout {NAME} 4000",
            ]
        return [
            *common,
            f"replica-announce-port {own.port}",
            "appendonly yes",
            "appendfsync always",
            "repl-diskless-sync-delay 0",
            *([] if node.name == "n1" else [f"replicaof {master.host} {master.port}"]),
        ]


class SentinelClient(Client):
    """A client that asks the Sentinels for the master and uses it until an error, as Sentinel's client spec says."""

    def __init__(self, system: RedisSentinel) -> None:
        self._replicas = int(system.options["wait"])
        self.served_by = system.leader()
        self._master = connect(system.cluster[self.served_by])
        if self._master.role()[0] != "master":
            raise Refused(f"{self.served_by} is not the master")

    def invoke(self, call: Call) -> list[int] | None:
        if call.function == "read":
            return sorted(map(int, self._master.smembers(call.key)))
        self._master.sadd(call.key, call.argument)
        if self._replicas and self._master.wait(self._replicas, WAIT_MS) < self._replicas:
            raise TimeoutError("too few replicas have the write")
        return None

    def close(self) -> None:
        self._master.close()


def connect(node: Node) -> Any:
    """Open a Redis connection to a node with retries disabled, so that no command is ever sent twice."""
    return redis.Redis(
        *node.address,
        socket_timeout=TIMEOUT_S,
        retry=Retry(NoBackoff(), 0),
        single_connection_client=True,
        decode_responses=True,
        protocol=2,
    )
