"""An operator uses the archive's API (docs/operate/archive.md), and what it reports is compared with the archive.

The steps follow each other, as a key that keeps failing pauses all shipping. The scenario must import, write back,
and have no faults.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

from tracegen.core.cluster import ExistingObject, Response
from tracegen.systems.amberio.features.workload import FeatureWorkload
from tracegen.systems.amberio.scenario import KEY_PREFIX, ModeRule
from tracegen.systems.amberio.scripting import POLL_S, BrokenPromise, completion, expect, send_once, texts, until
from tracegen.systems.amberio.sim.archive import SimBucket
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.workload.native import BLOBS
from tracegen.systems.amberio.workload.prefill import STATE

BACK: Final = "operated"
THROUGH: Final = "written-through"
ON_DEMAND: Final = "on-demand"
ARCHIVE_RULES: Final = (ModeRule(f"{THROUGH}/", "write_through"), ModeRule(f"{ON_DEMAND}/", "none"))
IMPORTED: Final = ("found/plain", "found/odd//key", "found/../up", "without-a-bucket", "No_Bucket/native")
LEFT_OUT: Final = ("No_Bucket/../up", "No_Bucket/odd//key")
"""Keys that neither S3 nor the native API can address."""
WAIT_S: Final = 120
"""Longer than any back-off, and than a client waits for the archive."""
OUTAGE_S: Final = 20
RETRIED_S: Final = 10.0
"""A head that is quarantined is tried again within this time."""

State = dict[str, Any]


class ArchiveOperatorWorkload(FeatureWorkload):
    """Everything happens at the end, when the load is over."""

    _cluster: SimCluster

    def existing(self) -> Sequence[ExistingObject]:
        """See `FeatureWorkload`."""
        return [ExistingObject(KEY_PREFIX + path, path.encode(), "text/plain") for path in (*IMPORTED, *LEFT_OUT)]

    async def prepare(self) -> None:
        """See `FeatureWorkload`."""
        self._held = len(self._archive.objects())
        for bucket in (BACK, THROUGH, ON_DEMAND):
            await self.configure(f"/{bucket}")

    async def iteration(self, number: int) -> None:
        """See `FeatureWorkload`."""
        await asyncio.sleep(1)

    async def outstanding(self) -> list[str]:
        """See `FeatureWorkload`."""
        try:
            for step in (self._import, self._on_demand, self._outage, self._failing_keys, self._completion):
                await step()
        except BrokenPromise as error:
            self.findings.append(str(error))
        return self.findings

    @property
    def _archive(self) -> SimBucket:
        assert self._cluster.archive is not None, "the workload needs an archive"
        return self._cluster.archive

    async def _import(self) -> None:
        """Each object is imported and counted once, or named as left out."""
        for state in await self._states_once("the import is done", lambda state: state["is_import_done"]):
            named = sorted(each["key"].removeprefix(KEY_PREFIX) for each in state["not_imported"])
            found = state["imported"], state["left_out"], named, state["import_trouble"]
            expect("the import", found, (self._held - len(LEFT_OUT), len(LEFT_OUT), [*LEFT_OUT], None))
        for path in IMPORTED:
            response = await self._request("GET", f"/{path}" if path.startswith("found/") else f"{BLOBS}/{path}")
            expect(f"the imported {path}", (response.status, response.body), (200, path.encode()))

    async def _on_demand(self) -> None:
        """Only what is asked for is archived, and then kept up to date. The index says which, page by page."""
        asked, *others = paths = [f"{ON_DEMAND}/{number}" for number in range(5)]
        for path in paths:
            await self.configure(f"/{path}", "first")
        await self._post(f"blobs/{ON_DEMAND}/unknown", 404)
        response = await self._post(f"blobs/{asked}", 200)
        expect("an object archived on demand", (response, self._has(asked)), (_archived(asked, 1), b"first"))
        await self.configure(f"/{asked}", "second")
        await until(f"{asked} is kept up to date", lambda: self._has(asked) == b"second", timeout_s=WAIT_S)
        await asyncio.sleep(POLL_S)
        expect("objects that nobody asked for", [*filter(self._has, others)], [])
        items, cursor = [], ""
        for _ in paths:
            page = msgspec.json.decode(
                (await self._request("GET", f"{STATE}/index?prefix={ON_DEMAND}/&limit=2{cursor}")).body
            )
            items += [(item["path"], item["is_archived"]) for item in page["items"]]
            if page["next_cursor"] is None:
                break
            cursor = f"&cursor={page['next_cursor']}"
        expect("the index", items, [(path, path == asked) for path in paths])

    async def _outage(self) -> None:
        """Nodes report their backlog and its age, and the outage until it ends. Nothing is quarantined."""
        self._archive.faults.outage = "refuses"
        await self.configure(f"/{BACK}/waits", "12345")
        await asyncio.sleep(OUTAGE_S)
        states = await self._states_once("the write waits", lambda state: state["pending"])
        for state in states:
            found = (
                state["pending"],
                state["pending_bytes"],
                state["quarantined"],
                abs(state["oldest_s"] - OUTAGE_S) < 5,
            )
            expect("the lag in an outage", found, (1, 5, 0, True))
        is_reported = any(state["trouble"] and state["shipping_failures"] for state in states)
        expect("whether an outage is reported", is_reported, True)
        self._archive.faults.outage = None
        await self._states_once(
            "all is well", lambda state: not (state["pending"] or state["trouble"] or state["oldest_s"])
        )

    async def _failing_keys(self) -> None:
        """What keeps failing while the archive takes the rest is quarantined, and tried again unless it is dropped."""
        dropped, retried, left = paths = [f"{BACK}/{name}" for name in ("dropped", "retried", "waited-for")]
        self._archive.failing_keys |= {KEY_PREFIX + path for path in paths}
        for path in paths:
            await self.configure(f"/{path}", "failing")
        await self._states_once(
            "failing keys are quarantined", lambda state: _refused(state) == dict.fromkeys(paths, False)
        )
        await self._post(f"drop/{BACK}/waits", 404)
        expect("a drop", await self._post(f"drop/{dropped}", 200), {"path": dropped, "generation": 1})
        await self._states_once("the drop is known", lambda state: _refused(state)[dropped] and not state["pending"])
        self._archive.failing_keys.clear()
        await until("the archive is asked again", lambda: self._has(left), timeout_s=WAIT_S)
        expect("a retry", await self._post(f"retry/{retried}", 200), _archived(retried, 1))
        await asyncio.sleep(RETRIED_S)
        expect("what is archived of them", [*map(self._has, paths)], [None, b"failing", b"failing"])
        await self.configure(f"/{dropped}", "next")
        await self._states_once("the next write is shipped", lambda state: not (state["refused"] or state["pending"]))

    async def _completion(self) -> None:
        """With write-through, no attempt to complete an upload succeeds before the archive has the object."""
        target = f"/{THROUGH}/uploaded"
        begun = await self._request("POST", f"{target}?uploads")
        upload = f"{target}?uploadId={texts(begun, 'UploadId')[0]}"
        etag = (await self._request("PUT", f"{upload}&partNumber=1", "a part")).headers[b"etag"].decode()
        parts = completion([(1, etag)])
        for attempt in range(4):
            outage = self._archive.faults.outage = "refuses" if attempt < 3 else None
            if attempt == 2:  # too late, but from now on only the object's head knows of the upload
                await self._request("DELETE", upload)
            for _ in range(1 if outage else WAIT_S):
                response = await self._request("POST", upload, parts)
                if is_done := response.status == 200 and b"<Error>" not in response.body:
                    break
                await asyncio.sleep(1)
            found = is_done, self._has(target.removeprefix("/"))
            expect("a completion, and the archive", found, (False, None) if outage else (True, b"a part"))

    def _has(self, path: str) -> bytes | None:
        return self._archive.objects().get(KEY_PREFIX + path, (None, None))[1]

    async def _request(self, method: str, target: str, body: str = "", node: str | None = None) -> Response:
        node = node or self.rng.choice(self._cluster.nodes)
        if (response := await send_once(self._cluster, node, method, target, body.encode(), {}, WAIT_S)) is None:
            raise BrokenPromise(f"{node} does not respond to {method} {target}")
        return response

    async def _post(self, operation: str, status: int) -> object:
        response = await self._request("POST", f"{STATE}/{operation}")
        expect(f"the status of {operation}", response.status, status)
        return msgspec.json.decode(response.body)

    async def _states_once(self, what: str, holds: Callable[[State], object]) -> list[State]:
        """The state of each node, once this holds for all."""
        states: list[State] = []

        async def poll() -> bool:
            responses = [await self._request("GET", STATE, node=node) for node in self._cluster.nodes]
            states[:] = (msgspec.json.decode(response.body) for response in responses)
            return all(map(holds, states))

        await until(what, poll, timeout_s=WAIT_S)
        return states


def _refused(state: State) -> dict[str, bool]:
    """The paths that are quarantined, and whether each is dropped."""
    return {each["path"]: each["is_dropped"] for each in state["refused"]}


def _archived(path: str, generation: int) -> dict[str, object]:
    return {"path": path, "generation": generation, "target": KEY_PREFIX + path}
