"""Drives `TransactionalStore` through spec/catalog/models/CatalogWalk.tla.

No metadata files are written. The adapter only tracks the set of files that would exist.
"""

from collections.abc import Sequence
from typing import Final
from unittest.mock import patch

import msgspec

from impl.base.model import TRANSACTIONS_START, Attributes
from impl.components.lakehouse.catalog import store
from impl.components.lakehouse.catalog.store import KEY_LIFETIME_MS, IdempotencyKey, Transaction, TransactionalStore
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import (
    Action,
    Adapter,
    Process,
    SteppedNode,
)

TABLES: Final = (1, 2)


class _Table(msgspec.Struct, frozen=True):
    log: tuple[int, ...] = ()
    file: int = 0
    summary: Attributes = ()


class CatalogAdapter(Adapter):
    """The adapter that replays CatalogWalk.tla on the transactions of the table catalog.

    Each attempt at a transaction, and each reader that helps to resolve one, is a `Process` with its own store, as if
    on a node of its own. An attempt stops where the code would retry.
    """

    def __init__(self, sim: Simulation, keys_max: int, attempts: Sequence[tuple[int, set[int]]]) -> None:
        super().__init__(sim)
        few_keys = patch.object(store, "KEYS_MAX", keys_max)
        few_keys.start()
        sim.at_exit(few_keys.stop)
        for table in TABLES:
            self._rewrite(table).run_to("done")
        self._files = {(table, 0) for table in TABLES}
        self._listed: dict[int, set[tuple[int, int]]] = {}
        self._records: dict[int, str] = {}
        self._helpers: dict[int, Process] = {}
        self._attempts = {number: self._attempt(number, *each) for number, each in enumerate(attempts, start=1)}

    def take_action(self, action: Action) -> None:
        match action:
            case "Notice", table:
                self._helpers[table] = Process(self.sim, self._store().get(str(table)))
                self._helpers[table].step(f"read {table}")
            case "Resolve" | "ResolveLate", table:
                self._helpers[table].step("read")
                self._helpers[table].step(f"put {table}")
            case "Resolve", table, number:
                self._attempts[number].run_to("put", "delete").step(f"put {table}")
            case "List", table:
                self._listed[table] = {file for file in self._files if file[0] == table}
            case "Fence", table:
                self._rewrite(table).run_to("done")
                self._files -= self._listed[table] - {(table, self._current(table).file)}
            case name, number, *arguments:
                self._continue_attempt(number, (name, *arguments))

    def state(self) -> dict[str, object]:
        records = {number: self.heads[path] for number, path in self._records.items()}
        return {
            "cell": tuple(map(self._cell, TABLES)),
            "current": tuple(self._current(table).log for table in TABLES),
            "files": self._files,
            "records": {(number, head.etag) for number, head in records.items() if not head.deleted},
            "acknowledged": {number for number, attempt in self._attempts.items() if attempt.is_at("done")},
            "unknown": {number for number, attempt in self._attempts.items() if attempt.is_at("OutcomeUnknown")},
        }

    def _continue_attempt(self, number: int, action: Action) -> None:
        attempt, record = self._attempts[number], self._records.get(number, "")
        match action:
            case "Read", table:
                attempt.step(f"read {table}")
            case ("Begin",):
                attempt.step("files")
                if (path := attempt.status.removeprefix("put ")).startswith(TRANSACTIONS_START):
                    self._records[number] = path
                    attempt.step("put")
            case "Swap" | "Prepare", table:
                attempt.step(f"put {table}")
            case ("Conflict",):
                attempt.step("put")
                attempt.require("sleep", f"delete {record}")
            case ("Commit",):
                late_abort = self._rewrite(TABLES[0]).run_to("delete")
                attempt.step(f"put {record}")
                late_abort.step(f"delete {record}")
            case "Abort", held:
                self._aborter(attempt, record, held).step(f"delete {record}")
            case ("Forget",):
                attempt.run_to("done")

    def _aborter(self, attempt: Process, record: str, held: set[int]) -> Process:
        """Return a process that is about to abort an attempt by deleting its transaction record.

        After a conflict, the process is the attempt itself. Otherwise it is a writer that has waited for one of the
        tables in `held`, or maintenance if the attempt holds no table.
        """
        if attempt.is_at("delete"):
            return attempt
        if held:
            return self._rewrite(min(held)).run_to("delete")
        self.clock.wall_s += 2 * KEY_LIFETIME_MS / 1000
        return Process(self.sim, self._store().tidy(record, self.heads[record]))

    def _attempt(self, number: int, key: int, tables: set[int]) -> Process:
        async def append(transaction: Transaction[_Table]) -> None:
            for table in sorted(tables):
                found = await transaction.get(str(table)) or _Table()
                transaction.put(str(table), _Table((*found.log, key), number))
            await Process.before("files")
            self._files |= {(table, number) for table in tables}

        return Process(self.sim, self._store().change("", append, IdempotencyKey(key, b"")))

    def _rewrite(self, table: int) -> Process:
        async def create_or_keep(transaction: Transaction[_Table]) -> None:
            if await transaction.get(str(table)) is None:
                transaction.put(str(table), _Table())

        return Process(self.sim, self._store().change("", create_or_keep))

    def _current(self, table: int) -> _Table:
        """Return a table as a reader sees it. The read uses a copy of the registers, because it resolves intents."""
        copy = SteppedNode(self)
        copy.heads = dict(self.heads)
        return self.sim.run(self._store(copy).get(str(table))) or _Table()

    def _cell(self, table: int) -> object:
        head = self.heads[str(table)]
        cell = self._store()._decode(head.body or b"")
        value, keys = cell.state.value or _Table(), {key.made_ms for key in cell.state.keys}
        return {
            "etag": head.generation,
            "state": {"log": value.log, "file": value.file, "keys": keys, "forgotten": max(cell.state.forgotten_ms, 0)},
            "intent": next((number for number, path in self._records.items() if path == cell.record), 0),
        }

    def _store(self, node: SteppedNode | None = None) -> TransactionalStore[_Table]:
        return TransactionalStore(_Table, node or self.node, self.clock, self.random)
