"""Redis Cluster, whose elections are read from its ordinary log and checked against Failover.tla. See README.md."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tracegen.core.errors import HarnessError
from tracegen.core.system import Call, Client, Node, Refused, System, program

RELEASE = "7.0"
SHARD = ("n1", "n2", "n3")
SLOTS = {"n1": "2-16383", "n4": "0", "n5": "1"}  # of the first masters
HASH_TAG = "{a}"  # puts every key into slot 15495
TIMEOUT_S = 0.5
WAIT_MS = 300

TIME_FORMAT = "%d %b %Y %H:%M:%S.%f"
LINE = re.compile(r"\d+:\w (?P<time>\d+ \w+ \d+ [\d:.]+) . (?P<message>.*)")
# Redis logs whole milliseconds. Within one, events are replayed in this order, which puts causes first.
MESSAGES = {
    "Restart": r"nodes.conf has the role (?P<role>\w+) and lastVoteEpoch (?P<epoch>\d+)",
    "StartElection": r"Starting a failover election for epoch (?P<epoch>\d+)",
    "GrantVote": r"Failover auth granted to (?P<peer>\d+) for epoch (?P<epoch>\d+)",
    "BecomeMaster": r"configEpoch set to (?P<epoch>\d+) after successful failover",
    "FollowWinner": r"Configuration change detected. Reconfiguring myself as a replica of (?P<peer>\d+)",
}
FIELDS = {"role": str, "epoch": int, "peer": lambda node_id: f"n{int(node_id)}"}


class RedisCluster(System):
    """The plug-in for a shard of three nodes that has all keys, and two more masters that only vote."""

    nodes = (*SHARD, "n4", "n5")
    ports = ("client", "bus")
    workloads = ("register",)
    faults = ("kill", "kill_all", "pause", "partition", "partition_halves", "one_way", "flap", "delay")
    options: Mapping[str, str] = {"node_timeout_ms": "300"}
    variable_options: Mapping[str, Sequence[str]] = {"node_timeout_ms": ("300", "1000")}
    manifest = "manifest.toml"
    ready_s = 15.0

    def prepare(self, node: Node) -> None:
        """Write the first nodes.conf, and log the state with which the node starts, because Redis does not log it."""
        file = node.data / "nodes.conf"
        if not file.exists():
            members = "".join(self._member_line(each, node) for each in self.cluster.values())
            file.write_text(f"{members}vars currentEpoch {len(self.nodes)} lastVoteEpoch 0\n")
        saved = file.read_text()
        role = "master" if "myself,master" in saved else "replica"
        last_vote = re.findall(r"lastVoteEpoch \d+", saved)[0]
        with node.log.open("a") as log:
            log.write(f"0:X {datetime.now(UTC):{TIME_FORMAT}} * nodes.conf has the role {role} and {last_vote}\n")

    def command(self, node: Node) -> list[object]:
        settings = {
            "bind": node.address.host,
            "port": node.address.port,
            "dir": node.data,
            "appendonly": "yes",
            "appendfsync": "always",
            "repl-diskless-sync-delay": 0,
            "cluster-enabled": "yes",
            "cluster-port": node.listen["bus"].port,
            "cluster-announce-port": node.advertised["client"].port,
            "cluster-announce-bus-port": node.advertised["bus"].port,
            "cluster-node-timeout": self.options["node_timeout_ms"],
            "cluster-require-full-coverage": "no",
            "cluster-migration-barrier": len(SHARD),  # no replica moves to another shard
        }
        arguments = [each for name, value in settings.items() for each in (f"--{name}", value)]
        return [program("redis-server", "redis-server"), *arguments]

    def environment(self, node: Node) -> Mapping[str, str]:
        return {"TZ": "UTC"}

    def set_up(self) -> None:
        if not (version := self.version()).startswith(f"{RELEASE}."):
            raise HarnessError(f"redis-server is {version}; install {RELEASE}, whose log messages this plug-in reads")

    def event(self, node: Node, line: str) -> Mapping[str, object] | None:
        if not (logged := LINE.match(line)):
            return None
        for rank, (kind, pattern) in enumerate(MESSAGES.items()):
            if found := re.match(pattern, logged["message"]):
                time_s = datetime.strptime(logged["time"], TIME_FORMAT).replace(tzinfo=UTC).timestamp()
                fields = {name: FIELDS[name](text) for name, text in found.groupdict().items()}
                return {"event": kind, "node": node.name, "time_ms": round(time_s * 1000) + rank / 10, **fields}
        return None

    def client(self, node: Node) -> Client:
        if (master := self.leader()) is None:
            raise Refused("the shard has no master")
        return ShardClient(self.cluster[master])

    def leader(self) -> str | None:
        """Return the shard's master. If several nodes claim that role, return the one with the most replicas."""
        masters = []
        for name in SHARD:
            with suppress(redis.RedisError), connect(self.cluster[name]) as server:
                if (replication := server.info("replication"))["role"] == "master":
                    masters.append((replication["connected_slaves"], name))
        return max(masters)[1] if masters else None

    def version(self) -> str:
        with connect(self.cluster["n1"]) as server:
            return str(server.info("server")["redis_version"])

    def _member_line(self, member: Node, reader: Node) -> str:
        """Return a member's line in the nodes.conf of `reader`. Its number serves as its id and its configEpoch."""
        address = f"{member.advertised['client']}@{member.advertised['bus'].port}"
        start = f"{member.number:040} {address} {'myself,' if member == reader else ''}"
        if member.name in SLOTS:
            return f"{start}master - 0 0 {member.number} connected {SLOTS[member.name]}\n"
        return f"{start}slave {1:040} 0 0 0 connected\n"


class ShardClient(Client):
    """A client for which an operation succeeds only once both replicas have everything that it wrote or read."""

    def __init__(self, master: Node) -> None:
        self.served_by = master.name
        self._master = connect(master)

    def invoke(self, call: Call) -> int | None:
        key = HASH_TAG + call.key
        if call.function == "write":
            self._master.set(key, call.argument)
            value = None
        else:
            value = self._master.get(key)
            self._master.incr(f"{HASH_TAG}reads")  # WAIT covers the replication stream up to a client's last write
        if self._master.wait(len(SHARD) - 1, WAIT_MS) < len(SHARD) - 1:
            raise TimeoutError("a replica has not confirmed the operation")
        return None if value is None else int(value)

    def close(self) -> None:
        self._master.close()


def connect(node: Node) -> Any:
    """Open a Redis connection to a node with retries disabled, so that no command is ever sent twice."""
    return redis.Redis(
        *node.address, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0), single_connection_client=True, protocol=2
    )
