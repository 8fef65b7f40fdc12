"""Embedded SurrealDB on SurrealKV, behind server.py, with transactions on lists. See README.md."""

import json
import socket
from pathlib import Path
from typing import Any

from tracegen.core.system import Address, Call, Client, Node, Refused, System

STEPS = {
    "append": "UPSERT list:`{key}` SET items += [{value}]; LET ${name} = {value};",
    "read": "LET ${name} = (SELECT VALUE items FROM list:`{key}`)[0] ?? [];",
}


class SurrealDB(System):
    """The plug-in for SurrealDB, run from a `venv` with requirements.txt. SurrealDB's own default is `sync=false`."""

    nodes = ("n1",)
    workloads = ("append:snapshot-isolation",)
    faults = ("kill", "pause")
    options = {"venv": ".venv-clients/surrealdb", "sync": "true", "timeout_s": "2"}

    def command(self, node: Node) -> list[object]:
        python = Path(self.options["venv"], "bin/python").absolute()
        return [python, self.folder / "server.py", *node.address, f"surrealkv://{node.data}"]

    def environment(self, node: Node) -> dict[str, str]:
        return {"SURREAL_SYNC_DATA": self.options["sync"]}

    def client(self, node: Node) -> Client:
        return SurrealClient(node.address, float(self.options["timeout_s"]))


class SurrealClient(Client):
    """A client that sends all steps of a transaction as one block, which SurrealDB runs as a single transaction."""

    def __init__(self, address: Address, timeout_s: float) -> None:
        with socket.create_connection(address, timeout_s) as connection:
            self._stream = connection.makefile("rw")  # keeps the connection open

    def invoke(self, call: Call) -> list[list[Any]]:
        steps = {f"step{number}": step for number, step in enumerate(call.argument)}
        block = " ".join(STEPS[kind].format(name=name, key=key, value=n) for name, (kind, key, n) in steps.items())
        results = ", ".join(f"${name}" for name in steps)
        print(f"{{ {block} RETURN [{results}]; }}", file=self._stream, flush=True)
        status, result = json.loads(self._stream.readline())
        if status != "OK":
            raise Refused(result) if "can be retried" in result else OSError(result)
        return [[kind, key, value] for (kind, key, _), value in zip(call.argument, result, strict=True)]

    def close(self) -> None:
        self._stream.close()
