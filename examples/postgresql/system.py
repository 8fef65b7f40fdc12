"""PostgreSQL: a primary and a streaming standby, under transactions that append to lists. See README.md.

PostgreSQL does not fail over by itself, so the plug-in does what an operator would, and directs clients to the primary.
"""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from pg8000.native import Connection, DatabaseError

from tracegen.clients.generators import GENERATORS
from tracegen.core.control import Control
from tracegen.core.errors import HarnessError, NoEffect
from tracegen.core.system import Call, Client, ClientSession, Node, Refused, System

MODEL = "append:strict-serializable"  # plain serializability allows reads from before an acknowledged commit
TIMEOUT_S = 2.0
UNREPLICATED_WRITES = 20
CHOICES = {"replication": ("sync", "async"), "isolation": ("serializable", "repeatable-read", "read-committed")}
ROLLED_BACK = ("40001", "40P01")  # SQLSTATE: serialization_failure, deadlock_detected

SCHEMA = "CREATE TABLE lists (key text PRIMARY KEY, items bigint[] NOT NULL)\n"
READ = "SELECT items FROM lists WHERE key = :key"
APPEND = "INSERT INTO lists VALUES (:key, :items) ON CONFLICT (key) DO UPDATE SET items = lists.items || excluded.items"


def read_back(session: ClientSession) -> None:
    """Append a unique value to the client's own list, and read the list to learn whether the append took effect."""
    key = session.key(session.memory.setdefault("list", f"own{session.unique()}"))
    session.invoke("txn", argument=[["append", key, session.unique()]])
    session.insist("txn", argument=[["read", key, None]])


class PostgreSQL(System):
    nodes = ("n1", "n2")
    workloads = (MODEL, replace(GENERATORS["append"], name="read-back", model=MODEL, step=read_back))
    faults = ("failover", "kill", "pause", "partition")
    options = {name: values[0] for name, values in CHOICES.items()}
    user = "postgres"  # it refuses to run as root
    starts_in_order = True
    stop_signal = signal.SIGINT  # "fast shutdown", which does not wait for clients

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        super().__init__(name, folder, options)
        for option, value in self.options.items():
            if value not in CHOICES[option]:
                raise HarnessError(f"{option} is {value!r}; use one of {', '.join(CHOICES[option])}")
        self.primary, self.standby = self.nodes

    def prepare(self, node: Node) -> None:
        if (node.data / "PG_VERSION").exists():
            return
        if node.name == self.primary:
            self._run(node, "initdb", "--username=postgres", "--auth=trust", "--no-locale", "--wal-segsize=1")
            self._run(node, "postgres", "--single", "postgres", stdin=SCHEMA)
        else:
            source = f"--dbname=postgresql://postgres@{self.cluster[self.primary].address}"
            self._run(node, "pg_basebackup", source, f"--pgdata={node.data}", "--checkpoint=fast")
            (node.data / "standby.signal").touch()
            shutil.chown(node.data / "standby.signal", node.data.stat().st_uid)

    def command(self, node: Node) -> Sequence[object]:
        (peer,) = (other.advertised["client"] for other in self.cluster.values() if other is not node)
        settings = {
            "listen_addresses": node.address.host,
            "port": node.address.port,
            "unix_socket_directories": "",
            "primary_conninfo": f"postgresql://postgres@{peer}",
            "synchronous_standby_names": "*" if self.options["replication"] == "sync" else "",
            "wal_keep_size": "256MB",
            "wal_retrieve_retry_interval": "200ms",
            "deadlock_timeout": "50ms",
            "shared_buffers": "16MB",
            "dynamic_shared_memory_type": "mmap",  # a killed server would leave files in /dev/shm
        }
        return [program("postgres"), "-D", node.data, *(f"--{name}={value}" for name, value in settings.items())]

    def is_ready(self, node: Node) -> bool:
        connect(node).close()
        return True

    def client(self, node: Node) -> Client:
        return Transactions(self.cluster[self.primary], self.options["isolation"].replace("-", " "))

    def leader(self) -> str:
        return self.primary

    def own_faults(self) -> Mapping[str, Callable[[Control], str]]:
        return {"failover": self.failover, "restart_and_failover": self.restart_and_failover}

    def failover(self, control: Control) -> str:
        """Cut replication, let the primary run on briefly, kill it, and promote the standby. Return a description."""
        self._cut_replication(control)
        return self._promote(control)

    def restart_and_failover(self, control: Control) -> str:
        """Cut replication, crash and restart the primary, then replace it by the standby. Return a description."""
        self._cut_replication(control)
        control.kill(self.primary)
        control.start(self.primary)
        time.sleep(control.for_s)
        return self._promote(control)

    def _cut_replication(self, control: Control) -> None:
        control.isolate(self.primary)
        if self.options["replication"] == "async":
            control.await_writes(UNREPLICATED_WRITES)
        else:
            time.sleep(control.for_s)  # commits hang

    def _promote(self, control: Control) -> str:
        control.kill(self.primary)  # first, so that there are never two primaries
        with connect(self.cluster[self.standby], self.ready_s) as standby:
            if standby.run("SELECT pg_promote()") != [[True]]:
                raise NoEffect(f"{self.standby} was not promoted")
        self.primary, self.standby = self.standby, self.primary
        control.wipe(self.standby)  # the harness starts it again, as a copy of the new primary
        return f"{self.primary} was promoted in place of {self.standby}"

    def _run(self, node: Node, name: str, *arguments: str, stdin: str = "") -> None:
        user = self.user if os.getuid() == 0 else None
        done = subprocess.run(
            [program(name), *arguments],
            env={"PGDATA": str(node.data)},
            cwd="/",
            user=user,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=self.ready_s,
        )
        if done.returncode:
            hint = f"; choose --runs where the user {user} can reach it" if user and "denied" in done.stderr else ""
            raise HarnessError(f"{name} failed for {node.name}: {done.stderr.strip()}{hint}")


class Transactions(Client):
    def __init__(self, primary: Node, isolation: str) -> None:
        self.isolation = isolation
        self.connection = connect(primary)

    def invoke(self, call: Call) -> Any:
        try:
            self.connection.run(f"BEGIN ISOLATION LEVEL {self.isolation}")
            steps = [[kind, key, self._step(kind, key, value)] for kind, key, value in call.argument]
            self.connection.run("COMMIT")
        except DatabaseError as error:
            fields = error.args[0]
            if fields["C"] not in ROLLED_BACK:
                raise
            self.connection.run("ROLLBACK")
            raise Refused(fields["M"]) from None
        return steps

    def close(self) -> None:
        self.connection.close()

    def _step(self, kind: str, key: str, value: int | None) -> Any:
        if kind == "append":
            self.connection.run(APPEND, key=key, items=[value])
            return value
        rows = self.connection.run(READ, key=key)
        return rows[0][0] if rows else []


def connect(node: Node, timeout_s: float = TIMEOUT_S) -> Connection:
    return Connection("postgres", host=node.address.host, port=node.address.port, timeout=timeout_s, ssl_context=False)


def program(name: str) -> Path:
    """Return the path of a program next to `postgres`, on the PATH or in Debian's folder, or raise HarnessError."""
    server = shutil.which("postgres") or max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
    if server is None:
        raise HarnessError("PostgreSQL is not installed; on Debian: apt-get install postgresql")
    return Path(server).resolve().with_name(name)
