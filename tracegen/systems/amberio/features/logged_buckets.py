"""Logged buckets alongside ordinary ones: S3 clients write them, and read their present and their past.

Each iteration is the only writer of its keys, so it knows what they held at every sequence number that it has seen. It
ends at the first write whose outcome is unknown.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Final, NamedTuple

import msgspec

from impl.archive.remote import RemoteArchive
from impl.archive.retries import ArchiveLimits
from impl.config.settings import Settings
from impl.config.tiers import LogSettings
from impl.logtier.tier import LogEnvironment, LogSizes
from tracegen.core.cluster import Response
from tracegen.systems.amberio.features.workload import NO_RESPONSE, FeatureWorkload
from tracegen.systems.amberio.scripting import texts, xml
from tracegen.systems.amberio.sim.archive import SimBucket
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.sim.environment import SimRandom
from tracegen.systems.amberio.sim.memory_files import MemoryFiles
from tracegen.systems.amberio.sim.shared_log import SharedLog, SimLogClient
from tracegen.systems.amberio.workload.exchange import header
from tracegen.systems.amberio.workload.native import BLOBS
from tracegen.systems.amberio.workload.prefill import STATE

PLAIN: Final = "logged"
VERSIONED: Final = "logged-versions"
ORDINARY: Final = ("local", "loose")
"""Buckets of registers, whose names sort before and after those of the logged ones."""
RETENTION_S: Final = 8.0
WRITES: Final = 6
LARGE_BYTES: Final = 70_000
"""Too large for a head, so that the body goes through the log in parts."""
KEYS: Final = ("a", "b", "b/c")
MARK: Final = b"~logged~"
"""What the bodies of logged objects begin with."""
_LOCKED: Final = {"x-amz-bucket-object-lock-enabled": "true"}
SETTINGS: Final = LogSettings(
    backend="server",
    buckets=(PLAIN, VERSIONED),
    timeout_s=1.0,
    followers=("n3",),
    follower_lag_s=1.0,
    lease_s=1.0,
    ship_every_s=0.5,
    trim_after_s=0.5,
    fanout=2,
    retention_s=RETENTION_S,
    hot_bytes=300_000,
)
SIZES: Final = LogSizes(part_bytes=30_000)
FAULT_SHARE: Final = 0.1
FAULT_S: Final = 0.3

Bodies = Mapping[str, bytes | None]
"""The body of each path that was written; None if it is deleted."""


class _Past(NamedTuple):
    """What the keys of an iteration held at a sequence number, which it has seen at this time."""

    seq: int
    bodies: Bodies
    seen_ms: int


class LoggedBucketsWorkload(FeatureWorkload):
    """Provides the log, and an archive apart from that of the other buckets. The nodes' clocks must be right."""

    _cluster: SimCluster

    def __init__(self, cluster: SimCluster, seed: str, now_ms: Callable[[], int]) -> None:
        super().__init__(cluster, seed, now_ms)
        self._log = SharedLog(cluster.loop, self.rng)
        self._bucket = SimBucket(cluster.loop, self.rng)
        self._hot: dict[str, MemoryFiles] = {}
        for node in cluster.nodes:
            cluster.sim_node(node).log_tier = self._open

    async def _open(self, settings: Settings, node: str, locks: ExitStack) -> LogEnvironment:
        """A node finds its hot tier as a kill left it, as a power cut did, or not at all."""
        left = self._hot.get(node, MemoryFiles())
        files = self._hot[node] = self.rng.choice((left, left.after_power_cut(self.rng), MemoryFiles()))
        clock, random = self._cluster.sim_node(node).clock, SimRandom(self.rng)
        archive = RemoteArchive(self._bucket.access(node), ArchiveLimits(), clock, random)
        return LogEnvironment(SimLogClient(self._log, node), archive, "", files, clock, random, sizes=SIZES)

    async def prepare(self) -> None:
        """See `FeatureWorkload`."""
        self._acknowledged = 0
        self._final: dict[str, bytes | None] = {}
        self._unknown: set[str] = set()
        for bucket in (PLAIN, *ORDINARY):
            await self.configure(f"/{bucket}")
        await self.configure(f"/{VERSIONED}", headers=_LOCKED)
        for path in (f"{bucket}/{key}" for bucket in ORDINARY for key in KEYS):
            await self.configure(f"/{path}", path)
            self._final[path] = path.encode()

    async def iteration(self, number: int) -> None:
        """See `FeatureWorkload`."""
        if self.rng.random() < FAULT_SHARE:
            await self._disturb_the_log()
        folder = f"{self.rng.choice((PLAIN, VERSIONED))}/{number}/"
        history: list[_Past] = []
        for _ in range(WRITES):
            path, bodies = folder + self.rng.choice(KEYS), history[-1].bodies if history else {}
            if (past := await self._write(path, bodies)) is None:
                self._unknown.add(path)
                return
            history.append(past)
            self._final |= past.bodies
            await self._read_natively(path, past.bodies[path])
            await self._read_at(folder, past, is_present=True)
            await self._read_at(folder, self.rng.choice(history), is_present=False)
        await self._try_what_must_fail(folder, history[-1])

    async def outstanding(self) -> list[str]:
        """All that was acknowledged is listed, none of it is a register or a part, and the log gets trimmed."""
        for node in map(self._cluster.sim_node, self._cluster.nodes):
            rows = inside.rows if (inside := node.inside()) else []
            self.findings += [f"{node.name} has a register of {row.path}" for row in rows if SETTINGS.decides(row.path)]
            if any(part.startswith(MARK) for part in node.parts().values()):
                self.findings.append(f"{node.name} has a part of a logged body")
        marks = await self._log.marks()
        if not await self._check_lists():
            return ["the native API does not list the logged buckets"]
        if not self._acknowledged:
            return ["no write to a logged bucket was acknowledged"]
        return [] if marks.trimmed == marks.last else [f"the log stays at {marks}"]

    async def _disturb_the_log(self) -> None:
        self._log.loss, self._log.cut_off = self.rng.choice(((0.3, set()), (0.0, {self._cluster.nodes[0]})))
        await asyncio.sleep(FAULT_S)
        self._log.loss, self._log.cut_off = 0.0, set()
        self._log.cut_power()

    # -- writing

    async def _write(self, path: str, bodies: Bodies) -> _Past | None:
        """Write or delete an object; None if the outcome is unknown."""
        least_seq, kind = self._acknowledged, self.rng.choices(("small", "large", "upload", "delete"), (6, 1, 1, 3))[0]
        body: bytes | None = None
        if kind == "delete":
            response = await self.ask("DELETE", f"/{path}")
        else:
            body = MARK + self.rng.randbytes(LARGE_BYTES if kind == "large" else 20)
            absent = {"if-none-match": "*"} if bodies.get(path) is None else {}
            response = await (
                self._upload(path, body) if kind == "upload" else self.ask("PUT", f"/{path}", body, absent)
            )
        if response.status >= 500:
            return None
        seq = int(header(response, b"x-amberio-seq") or -1)
        is_new = body is not None or bodies.get(path) is not None
        if response.status not in (200, 204) or seq < least_seq + is_new:
            self.findings.append(
                f"a write of {path} ({kind}) after {least_seq} is answered at {seq} with {_shown(response)}"
            )
            return None
        self._acknowledged = max(seq, self._acknowledged)
        return _Past(seq, {**bodies, path: body}, self.now_ms())

    async def _upload(self, path: str, body: bytes) -> Response:
        """The response to the last request of an upload in two parts, or to the first one that failed."""
        response = await self.ask("POST", f"/{path}?uploads")
        if response.status != 200:
            return response
        target, parts = f"/{path}?uploadId={texts(response, 'UploadId')[0]}", ""
        for number, piece in enumerate((body[:10], body[10:]), start=1):
            if (response := await self.ask("PUT", f"{target}&partNumber={number}", piece)).status != 200:
                return response
            parts += xml(Part=xml(PartNumber=number, ETag=header(response, b"etag")))
        response = await self.ask("POST", target, xml(CompleteMultipartUpload=parts))
        return NO_RESPONSE if response.status == 200 and b"<Error>" in response.body else response

    async def _try_what_must_fail(self, folder: str, now: _Past) -> None:
        path, body = self.rng.choice(sorted(now.bodies.items()))
        await self.expect_response(400, "GET", f"/{path}", headers={"x-amberio-at-seq": str(now.seq + 10**6)})
        await self.expect_response(404 if body is None else 200, "POST", f"{STATE}/restore/{path}")
        await self.expect_response(404, "POST", f"{STATE}/restore/{folder}never")
        if body is not None:
            await self.expect_response(412, "PUT", f"/{path}", headers={"if-none-match": "*"})
        if folder.startswith(f"{VERSIONED}/"):
            held = await self.ask("PUT", f"/{folder}held", "", {"x-amz-object-lock-legal-hold": "ON"})
            if held.status == 200:
                await self.expect_response(
                    403, "DELETE", f"/{folder}held?versionId={header(held, b'x-amz-version-id')}"
                )

    # -- reading

    async def _read_at(self, folder: str, past: _Past, *, is_present: bool) -> None:
        """Read an object, and list the folder. Only a follower needs to be told how recent the present is."""
        when = {"x-amberio-min-seq" if is_present else "x-amberio-at-seq": str(past.seq)}
        path = folder + self.rng.choice(KEYS)
        body = past.bodies.get(path)
        start = self.rng.randrange(len(body or b" "))
        response = await self.ask("GET", f"/{path}", "", {**when, "range": f"bytes={start}-"})
        listed = await self._list(folder, when)
        if not is_present and self.now_ms() - past.seen_ms > 1000 * RETENTION_S / 2:
            return  # it may have expired
        if response.status < 500 and not _is(response, body and body[start:]):
            self.findings.append(f"{path} is read with {when} as {_shown(response)}, and was {body!r:.40}")
        if listed not in (None, wanted := sorted(path for path, body in past.bodies.items() if body is not None)):
            self.findings.append(f"{folder} is listed with {when} as {listed}, and had {wanted}")

    async def _read_natively(self, path: str, body: bytes | None) -> None:
        """There, even a follower asks the log."""
        response = await self.ask("GET", f"{BLOBS}/{path}")
        is_right = response.status in (404, 410) if body is None else (response.status, response.body) == (200, body)
        if response.status < 500 and not is_right:
            self.findings.append(f"{path} is read by the native API as {_shown(response)}, and is {body!r:.40}")

    async def _list(self, folder: str, when: Mapping[str, str]) -> list[str] | None:
        """The paths in a folder, by pages; None without a response."""
        bucket, _, prefix = folder.partition("/")
        keys: list[str] = []
        for _ in range(len(KEYS) + 1):
            query = f"prefix={prefix}&max-keys={self.rng.randint(1, 3)}&marker={keys[-1] if keys else ''}"
            if (response := await self.ask("GET", f"/{bucket}?{query}", "", when)).status >= 500:
                return None
            keys += texts(response, "Key")
            if texts(response, "IsTruncated") != ["true"]:
                break
        return [f"{bucket}/{key}" for key in keys]

    async def _check_lists(self) -> bool:
        """A list across buckets merges both kinds, with or without deleted paths. False without a response."""
        known = {path: body for path, body in self._final.items() if path not in self._unknown}
        live, marked = await self._native_list(include_deleted=False), await self._native_list(include_deleted=True)
        if live is None or marked is None:
            return False
        wanted = sorted(path for path, body in known.items() if body is not None)
        if [path for path in live if path in known] != wanted:
            self.findings.append(f"logged and ordinary buckets hold {wanted}, and are listed as {live}")
        wanted = sorted(path for path in known if path.startswith(VERSIONED) or path in wanted)
        if [path for path in marked if path in wanted] != wanted:
            self.findings.append(f"with delete markers, these buckets hold {wanted}, and are listed as {marked}")
        return True

    async def _native_list(self, include_deleted: bool) -> list[str] | None:
        """The paths of all buckets of this workload, by pages; None without a response."""
        paths: list[str] = []
        cursor: str | None = ""
        while cursor is not None and len(paths) == len(set(paths)):
            query = f"prefix=lo&limit={self.rng.choice((1, 2, 7))}&include_deleted={str(include_deleted).lower()}"
            if (response := await self.ask("GET", f"{BLOBS}?{query}{cursor and f'&cursor={cursor}'}")).status != 200:
                return None
            page = msgspec.json.decode(response.body)
            paths, cursor = paths + [item["path"] for item in page["items"]], page["next_cursor"]
        return paths


def _is(response: Response, content: bytes | None) -> bool:
    return response.status == 404 if content is None else (response.status, response.body) == (206, content)


def _shown(response: Response) -> str:
    return f"{response.status} {response.body[:200]!r}"
