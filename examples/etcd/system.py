"""etcd with three members. Clients use its JSON gateway, so no driver is needed. See README.md."""

import base64
import json
import math
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPResponse
from typing import Any

from tracegen.core.system import Call, Client, Node, Refused, System, program

TIMEOUT_S = 1.0
LEASE_S = 2
WATCH_S = 0.2


class Etcd(System):
    """The plug-in for an etcd cluster. The options `reads=serializable` and `fencing=off` each give up a guarantee."""

    spare_nodes = ("n4",)
    ports = ("client", "peer")
    workloads = ("cas-register", "lock:lease", "watch", "register")
    faults = ("kill", "pause", "partition", "partition_bridge", "one_way", "kill_all")
    data_files = ("member/wal/*.wal", "member/snap/*")
    options = {"reads": "linearizable", "fencing": "on"}

    def command(self, node: Node) -> list[str]:
        members = ",".join(f"{name}={self._peer_url(name)}" for name in self.membership.members)
        return [
            program("etcd", "etcd-server"),
            f"--name={node.name}",
            f"--data-dir={node.data}",
            f"--listen-client-urls=http://{node.listen['client']}",
            f"--advertise-client-urls=http://{node.listen['client']}",
            f"--listen-peer-urls=http://{node.listen['peer']}",
            f"--initial-advertise-peer-urls={self._peer_url(node.name)}",
            f"--initial-cluster={members}",
            f"--initial-cluster-state={'existing' if node.name in self.membership.added else 'new'}",
            "--heartbeat-interval=50",
            "--election-timeout=500",
        ]

    def client(self, node: Node) -> "EtcdClient":
        return EtcdClient(node, self.options["reads"] == "serializable", self.options["fencing"] != "off")

    def is_ready(self, node: Node) -> bool:
        return "leader" in self._status(node)

    def leader(self) -> str | None:
        for name in self.membership.in_service:
            status = self._status(self.cluster[name])
            if status.get("leader") == status["header"]["member_id"]:
                return name
        return None

    def remove_node(self, node: Node) -> None:
        self._ask_member("cluster/member/remove", ID=self.members()[node.name])

    def add_node(self, node: Node) -> None:
        self._ask_member("cluster/member/add", peerURLs=[self._peer_url(node.name)])

    def members(self) -> dict[str, str]:
        """Return etcd's member ids by node name. Peer URLs identify them, as a member has no name until it starts."""
        names = {self._peer_url(name): name for name in self.cluster}
        return {names[each["peerURLs"][0]]: each["ID"] for each in self._ask_member("cluster/member/list")["members"]}

    def _peer_url(self, name: str) -> str:
        return f"http://{self.cluster[name].advertised['peer']}"

    def _ask_member(self, path: str, **request: object) -> Any:
        with closing(self.client(self.cluster[self.membership.in_service[0]])) as client:
            return client.ask(path, **request)

    def version(self) -> str:
        return str(self._status(self.cluster["n1"])["version"])

    def _status(self, node: Node) -> Any:
        with closing(self.client(node)) as client:
            return client.ask("maintenance/status")


class EtcdClient(Client):
    """A client of one member. A lock is a key with a lease; its fencing token is the revision that created it."""

    def __init__(self, node: Node, is_serializable: bool, is_fenced: bool) -> None:
        self._connection = HTTPConnection(*node.address, timeout=TIMEOUT_S)
        self._is_serializable = is_serializable
        self._is_fenced = is_fenced

    def invoke(self, call: Call) -> Any:
        key = encode(call.key)
        match call.function, call.argument:
            case "read", _:
                found = self.ask("kv/range", key=key, serializable=self._is_serializable).get("kvs")
                return decode(found[0]["value"]) if found else None
            case "write", token if call.key.startswith("lock"):
                put = {"key": encode(f"{call.key}/resource"), "value": encode(token)}
                return bool(self._if([created(key, token)] if self._is_fenced else [], request_put=put))
            case "write", value:
                return int(self.ask("kv/put", key=key, value=encode(value))["header"]["revision"])
            case "cas", [old, new]:
                has_old = created(key, 0) if old is None else {"key": key, "target": "VALUE", "value": encode(old)}
                return bool(self._if([has_old], request_put={"key": key, "value": encode(new)}))
            case "acquire", _:
                lease = self.ask("lease/grant", TTL=LEASE_S)["ID"]
                return self._if([created(key, 0)], request_put={"key": key, "lease": lease})
            case "release", token:
                if not self._if([created(key, token)], request_delete_range={"key": key}):
                    raise Refused("the lease has expired")
                return None
            case "watch", after:
                return self._watch(key, after, math.inf, WATCH_S)
            case "catch-up", after:
                return self._catch_up(key, after)
        raise NotImplementedError(call.function)

    def ask(self, path: str, **request: object) -> Any:
        """POST to /v3/`path` and return the JSON reply. No error is a refusal: a timed-out proposal may yet commit."""
        return json.load(self._post(path, request))

    def close(self) -> None:
        self._connection.close()

    def _post(self, path: str, request: object) -> HTTPResponse:
        self._connection.request("POST", f"/v3/{path}", json.dumps(request))
        response = self._connection.getresponse()
        if response.status != 200:
            raise OSError(response.read().decode())
        return response

    def _if(self, conditions: list[dict[str, Any]], **then: object) -> int | None:
        """Run the request `then` in a transaction, and return its revision, or None if a condition is false."""
        response = self.ask("kv/txn", compare=conditions, success=[then])
        return int(response["header"]["revision"]) if response.get("succeeded") else None

    def _catch_up(self, key: str, after: int) -> list[list[int]]:
        newest = max((int(each["mod_revision"]) for each in self.ask("kv/range", key=key).get("kvs", [])), default=0)
        events = self._watch(key, after, newest, TIMEOUT_S)
        if (events[-1][0] if events else after) < newest:
            raise TimeoutError(f"the watch has not reached revision {newest}")
        return events

    def _watch(self, key: str, after: int, until: float, for_s: float) -> list[list[int]]:
        """Return [revision, value] for a key's changes after revision `after`, up to `until` or for `for_s` seconds."""
        events: list[list[int]] = []
        end_s = time.monotonic() + for_s
        stream = self._post("watch", {"create_request": {"key": key, "start_revision": after + 1}})
        with closing(self), suppress(TimeoutError):
            while (events[-1][0] if events else after) < until and (left_s := end_s - time.monotonic()) > 0:
                self._connection.sock.settimeout(left_s)
                for event in json.loads(stream.readline())["result"].get("events", []):
                    events.append([int(event["kv"]["mod_revision"]), decode(event["kv"]["value"])])
        return events


def created(key: str, revision: int) -> dict[str, Any]:
    """Return the transaction condition that a key was created at this revision or, for 0, that it does not exist."""
    return {"key": key, "target": "CREATE", "create_revision": revision}


def encode(value: object) -> str:
    """Return the text of a key or value in base64, as etcd's JSON gateway requires."""
    return base64.b64encode(str(value).encode()).decode()


def decode(text: str) -> int:
    """Return the integer in a base64 value from etcd's JSON gateway."""
    return int(base64.b64decode(text))
