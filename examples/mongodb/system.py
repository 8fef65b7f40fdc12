"""A replica set of three stock mongod, whose own logs are checked against RaftMongo.tla. See README.md."""

import json
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.errors import PyMongoError
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from tracegen.core.errors import HarnessError
from tracegen.core.system import Call, Client, Node, Refused, System, program

RELEASE = "8.3"
SPEC = Path(__file__).parent / "published/RaftMongo.tla"
TIMEOUT_S = 2.0
PROBE_TIMEOUT_S = 0.3
PARAMETERS = {
    "logComponentVerbosity": json.dumps({"replication": {"verbosity": 3, "heartbeats": 2}}),
    "diagnosticDataCollectionEnabled": "false",
}


class MongoDB(System):
    """The plug-in for a replica set. With `journal=false`, nodes acknowledge writes that are only in their memory."""

    faults = ("kill", "pause", "partition")
    options: Mapping[str, str] = {"journal": "true", "flush_interval_ms": "100"}  # mongod's defaults
    manifest = "manifest.toml"

    def check_options(self) -> None:
        if self.options["journal"] not in ("true", "false"):
            raise HarnessError(f"the option journal is {self.options['journal']!r}; use true or false")
        if not SPEC.exists():
            raise HarnessError(f"{SPEC} is missing; README.md in the plug-in's folder says how to fetch it")

    def command(self, node: Node) -> list[str]:
        return [
            program("mongod", "mongodb"),
            "--replSet=rs",
            f"--bind_ip={node.address.host}",
            f"--port={node.address.port}",
            "--nounixsocket",
            f"--dbpath={node.data}",
            "--wiredTigerCacheSizeGB=0.25",
            "--oplogSize=50",
            f"--journalCommitInterval={self.options['flush_interval_ms']}",
            *(f"--setParameter={name}={value}" for name, value in PARAMETERS.items()),
        ]

    def environment(self, node: Node) -> Mapping[str, str]:
        return {"TZ": "UTC"}

    def is_ready(self, node: Node) -> bool:
        return bool(ask(node, "ping")["ok"])

    def set_up(self) -> None:
        if not (version := self.version()).startswith(f"{RELEASE}."):
            raise HarnessError(f"mongod is {version}; install {RELEASE}, whose log messages convert.py reads")
        configuration = {
            "_id": "rs",
            "members": [{"_id": node.number, "host": str(node.advertised["client"])} for node in self.cluster.values()],
            "writeConcernMajorityJournalDefault": self.options["journal"] == "true",
            "settings": {"electionTimeoutMillis": 1500, "heartbeatIntervalMillis": 300, "catchUpTimeoutMillis": 700},
        }
        ask(self.cluster["n1"], {"replSetInitiate": configuration}, self.ready_s)
        deadline_s = time.monotonic() + self.ready_s
        while self._states() != ["PRIMARY", "SECONDARY", "SECONDARY"]:
            if time.monotonic() > deadline_s:
                raise HarnessError(f"the replica set has not formed: its members are {self._states()}")
            time.sleep(PROBE_TIMEOUT_S)

    def client(self, node: Node) -> Client:
        if (primary := self.leader()) is None:
            raise Refused("the replica set has no primary")
        return PrimaryClient(self.cluster[primary])

    def leader(self) -> str | None:
        for node in self.cluster.values():
            with suppress(PyMongoError):
                if ask(node, "hello", PROBE_TIMEOUT_S)["isWritablePrimary"]:
                    return node.name
        return None

    def version(self) -> str:
        return str(ask(self.cluster["n1"], "buildInfo")["version"])

    def _states(self) -> list[str]:
        return sorted(member["stateStr"] for member in ask(self.cluster["n1"], "replSetGetStatus")["members"])


class PrimaryClient(Client):
    """A client that sends majority writes and linearizable reads to one node, until that node fails to answer."""

    def __init__(self, primary: Node) -> None:
        self.served_by = primary.name
        self._connection = connect(primary, TIMEOUT_S)
        self._registers = self._connection.test.get_collection(
            "registers", read_concern=ReadConcern("linearizable"), write_concern=WriteConcern("majority")
        )

    def invoke(self, call: Call) -> Any:
        if call.function == "read":
            return (self._registers.find_one({"_id": call.key}) or {}).get("value")
        self._registers.update_one({"_id": call.key}, {"$set": {"value": call.argument}}, upsert=True)
        return None

    def close(self) -> None:
        self._connection.close()


def ask(node: Node, command: str | dict[str, Any], timeout_s: float = TIMEOUT_S) -> Any:
    """Send one administrative command to a node, and return the response."""
    with connect(node, timeout_s) as connection:
        return connection.admin.command(command)


def connect(node: Node, timeout_s: float) -> MongoClient[dict[str, Any]]:
    """Return a connection to this node alone, with retries disabled, so that no write is ever sent twice."""
    timeouts = dict.fromkeys(("serverSelectionTimeoutMS", "connectTimeoutMS", "socketTimeoutMS"), timeout_s * 1000)
    return MongoClient(*node.address, directConnection=True, retryWrites=False, retryReads=False, **timeouts)
