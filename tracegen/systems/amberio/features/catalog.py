"""Commits to two Iceberg tables, alone and together. Checks the promises of spec/catalog/Catalog.tla.

A table's chain of snapshots is a list to which each commit appends, so the history must be strictly serializable
(`checker/history/models/append.py`). A commit without a response is sent again, with its key, to any node. If that
is refused, the commit counts as refused: its client would delete the files.
"""

import asyncio
import json
from itertools import count
from typing import Any, Final

from checker.history.cycles import Isolation
from checker.history.models.append import AppendLists
from checker.operations import Operation, Outcome
from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.features import appends
from tracegen.systems.amberio.features.appends import Json
from tracegen.systems.amberio.features.workload import PAUSE_S, TIMEOUT_S, FeatureWorkload

CATALOG: Final = "/iceberg/v1/tables-under-test"
NAMESPACES: Final = ("a", "b")
"""Each has one table, `t`."""
SENDS_MAX: Final = 5
_OUTCOMES: Final[dict[int, Outcome]] = {200: "ok", 204: "ok", 409: "failed"}


class CatalogWorkload(FeatureWorkload):
    """An iteration appends, or creates, moves and drops another table. Times in the history only count events."""

    async def prepare(self) -> None:
        """See `FeatureWorkload`."""
        self._history: list[Operation] = []
        self._ticks = count(1)
        await self.configure("/tables-under-test")
        for name in NAMESPACES:
            table = {"name": "t", "schema": appends.SCHEMA, "properties": appends.REBASING}
            for url, body in (("/namespaces", {"namespace": [name]}), (f"/namespaces/{name}/tables", table)):
                if (response := await self._send("POST", url, body, self._key(), 3 * TIMEOUT_S)).status != 200:
                    raise HarnessError(f"POST {url} is answered with {response.status}: {response.body[:300]!r}")

    async def iteration(self, number: int) -> None:
        """See `FeatureWorkload`."""
        if number % 10 == 5:
            await self._create_move_and_drop(f"t{number}")
        else:
            await self._append(self.rng.sample(NAMESPACES, self.rng.randint(1, 2)))

    async def outstanding(self) -> list[str]:
        """No crashed transaction blocks a table; and the history is checked."""
        is_done = await self._append(list(NAMESPACES)) and all([await self._load(name) for name in NAMESPACES])
        anomalies = AppendLists(Isolation.STRICT_SERIALIZABLE).check(sorted(self._history, key=lambda each: each.id))
        self.findings += [f"commits to the catalog show {each.name}: {each.explanation}" for each in anomalies]
        return [] if is_done else ["the tables take no transaction"]

    async def _append(self, names: list[str]) -> bool:
        snapshot_id, changes = next(self._ticks), []
        for name in names:
            if (loaded := await self._load(name)) is None:
                return False
            files, commit = appends.append(*loaded, snapshot_id, self.now_ms())
            for path, content in files.items():
                if (await self.ask("PUT", path, content)).status != 200:
                    return False
            changes.append({"identifier": {"namespace": [name], "name": "t"}, **commit})
        alone = f"/namespaces/{names[0]}/tables/t", changes[0]
        url, body = alone if len(names) == 1 else ("/transactions/commit", {"table-changes": changes})
        began, key = next(self._ticks), self._key() if self.rng.random() < 0.7 else {}
        outcome = _OUTCOMES.get((await self._send("POST", url, body, key)).status, "unknown")
        self._record(began, [["append", name, snapshot_id] for name in names], outcome)
        return outcome == "ok"

    async def _load(self, name: str) -> tuple[Json, list[Json]] | None:
        """A table's metadata and current manifests, which must be those of its snapshots."""
        began = next(self._ticks)
        if (content := await self._read(f"{CATALOG}/namespaces/{name}/tables/t")) is None:
            return None
        chain = appends.chain(metadata := json.loads(content)["metadata"])
        self._record(began, [["read", name, [each["snapshot-id"] for each in chain]]], "ok")
        if chain and (content := await self._read(appends.path_of(chain[-1]["manifest-list"]))) is None:
            return None
        manifests = appends.manifests(content) if chain else []
        listed = [(each["sequence_number"], each["added_snapshot_id"]) for each in reversed(manifests)]
        if listed != [(number, each["snapshot-id"]) for number, each in enumerate(chain, 1)]:
            self.findings.append(f"{name}.t has {len(chain)} snapshots, but the manifests (number, snapshot) {listed}")
        return metadata, manifests

    async def _create_move_and_drop(self, table: str) -> None:
        """Each step is sent twice, and must succeed twice."""
        source, destination = ({"namespace": [name], "name": table} for name in NAMESPACES)
        steps: tuple[tuple[str, str, Json], ...] = (
            ("POST", "/namespaces/a/tables", {"name": table, "schema": appends.SCHEMA}),
            ("POST", "/tables/rename", {"source": source, "destination": destination}),
            ("DELETE", f"/namespaces/b/tables/{table}", {}),
        )
        for step in steps:
            key = self._key()
            for _ in range(2):
                if (response := await self._send(*step, key)).status >= 300:
                    self.findings += (
                        [f"{step} is answered with {response.body[:200]!r}"] if response.status < 500 else []
                    )
                    return

    async def _read(self, target: str) -> bytes | None:
        if 300 <= (response := await self.ask("GET", target)).status < 500:
            self.findings.append(f"GET {target} is answered with {response.body[:300]!r}")
        return response.body if response.status == 200 else None

    async def _send(self, method: str, url: str, body: Json, key: dict[str, str], times: int = SENDS_MAX) -> Response:
        for _ in range(times):
            if (response := await self.ask(method, CATALOG + url, json.dumps(body), key)).status < 500:
                break
            await asyncio.sleep(PAUSE_S)
        return response

    def _key(self) -> dict[str, str]:
        return appends.idempotency_key(self.now_ms(), next(self._ticks))

    def _record(self, began: int, steps: list[Any], outcome: Outcome) -> None:
        asked = [[kind, name, value if kind == "append" else None] for kind, name, value in steps]
        self._history.append(
            Operation(
                id=began,
                client=str(began),
                function="txn",
                argument=asked,
                result=steps if outcome == "ok" else None,
                outcome=outcome,
                invoke_us=began,
                return_us=next(self._ticks),
            )
        )
