"""The workload of a scenario with `[shared_origin]`: clients of two shared buckets, and one of their common origin.

Each attachment has its own entries, generations and pages, so the buckets are two sites. The history also gets the
origin's log, for `checker/history/amberio/shared_cache.py`. Bodies and statuses are checked here.
"""

import asyncio
import hashlib
import itertools
import random
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any, Final

from checker.history.amberio.shared_cache import VERSION, WRITES
from checker.operations import Operation, Outcome
from tracegen.core.calling import together
from tracegen.core.cluster import PluginCluster, Response
from tracegen.core.errors import Lost, NotSent
from tracegen.core.workload import LoadPhase, RunContext, Workload
from tracegen.systems.amberio import CACHE_MANIFEST_NAME
from tracegen.systems.amberio.deployment.interface import Deployment
from tracegen.systems.amberio.operators.operator import Operator
from tracegen.systems.amberio.origin.metadata import GENERATION
from tracegen.systems.amberio.origin.s3 import BUCKET, SOMEBODY, location
from tracegen.systems.amberio.probes import until_connected
from tracegen.systems.amberio.scenario import KEY_PREFIX, AmberioScenario
from tracegen.systems.amberio.scripting import BrokenPromise, texts, until

SITES: Final = ("east", "west")
DIRECT: Final = "origin"
STAMP: Final = f"x-amz-meta-{GENERATION}"
"""The metadata header that gives each write a unique number. The origin logs it for each version."""
MIX: Final = {"get": 8, "range": 3, "head": 2, "revalidate": 2, "bypass": 2, "list": 2}
WRITE_MIX: Final = {"put": 3, "swap": 3, "copy": 1, "delete": 1}
FINAL_DEADLINE_S: Final = 10.0
"""The timeout of each request in the final checks.

It is longer than during the load, because a node with small limits needs many fetches for a large object.
"""
_EXPLAINED_BY: Final = {403: ("origin_refuse",), 500: ("disk_error",), 507: ("disk_full", "glitches")}
"""The kinds of fault that excuse each unusual HTTP status.

They excuse reads too because, as in any bucket, a read may have to write a register first.
"""


@dataclass
class _Request:
    """A client's request to a shared bucket or to its origin.

    `argument` has the fields of the checker's `Access` for the history. `span` is the slice of the body that a read
    expects.
    """

    function: str
    method: str
    key: str
    query: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    argument: dict[str, object] = field(default_factory=dict)
    span: tuple[int, int | None] = (0, None)
    deadline_s: float | None = None


class SharedBucketClients(Workload):
    """A workload with clients of two buckets that cache the same origin, and a client that writes there directly.

    The direct client bypasses the cluster and all faults.
    """

    def __init__(
        self,
        scenario: AmberioScenario,
        context: RunContext,
        deployment: Deployment,
        mutants: Sequence[str],
    ) -> None:
        assert scenario.shared_origin is not None
        self._scenario, self._origin, self._load = scenario, scenario.shared_origin, scenario.workload
        self._cluster, self._recorder = context.cluster, context.recorder
        self._to_origin, self._operator = deployment.origin_connection, Operator(deployment)
        self._mutants = mutants
        self._rng = rng = random.Random(f"{scenario.seed}/shared")
        self._mix = {kind: weight * rng.choice((0.2, 1, 1)) for kind, weight in (MIX | WRITE_MIX).items()}
        self._numbers = itertools.count(1)
        self._bodies: dict[str, bytes] = {}
        self._last_etags: dict[str, str] = {}
        self._nemeses = {fault.nemesis for fault in scenario.faults}
        self._problems: list[str] = []

    async def set_up(self) -> None:
        if isinstance(self._cluster, PluginCluster):
            await self.until_recovered()
        assert self._cluster.origin is not None
        for node in self._cluster.nodes:
            self._cluster.origin.route(node).flaw = self._origin.flaw
        for site in SITES:
            await self._operator.attach(
                site, **location(KEY_PREFIX), ttl_s=self._origin.ttl_s, serves_stale=self._origin.serves_stale
            )

    async def run(self, phase: LoadPhase) -> None:
        rng, clock, load = self._rng, self._recorder.clock, self._load
        end_us = clock.now_us() + self._scenario.duration_s * 1e6

        async def client(number: int, site: str) -> None:
            mix = WRITE_MIX if site == DIRECT else self._mix
            while clock.now_us() < end_us or phase.is_load_extended():
                (kind,) = rng.choices(list(mix), list(mix.values()))
                keys = load.key_names[: load.hot_keys if rng.random() < load.hot_share else None]
                key, reads_back = rng.choice(keys), site != DIRECT and kind != "get" and rng.random() < 0.5
                for each in (kind, "get") if reads_back else (kind,):
                    node = rng.choice(self._cluster.nodes)
                    await self._perform(f"{site}-{number}", site, node, self._draw(each, site, key))
                await asyncio.sleep(rng.expovariate(1) * load.think_ms / 1000 * (3 if site == DIRECT else 1))

        busy = [SITES[0]] * load.clients_per_node * len(self._cluster.nodes)
        await together(itertools.starmap(client, enumerate((DIRECT, SITES[1], SITES[1], *busy))))

    async def until_recovered(self) -> None:
        await until_connected(self._cluster)

    async def final(self) -> list[str]:
        """Check that both buckets can read and write every key after the faults are healed.

        If the TTL is at most a second, also make the origin deny access, and check that expired entries are not served.
        The result is always empty, because `post_mortem` reports the problems.
        """
        origin = self._cluster.origin
        assert origin is not None
        for site, key in itertools.product(SITES, self._load.key_names):
            for kind in ("get", "put", "get"):
                await self._insist(kind, site, key)
        if self._origin.ttl_s <= 1:
            self._nemeses.add("origin_refuse")
            for node in self._cluster.nodes:
                origin.route(node).faults.refuse = 1.0
            await asyncio.sleep(self._origin.ttl_s)
            for key in self._load.key_names:
                await self._insist("get", SITES[0], key, (403,))
        # a node waits longer for a response that was silently dropped than the audit of leaks does
        for node in self._cluster.nodes:
            origin.end_hanging_requests(node)
        for link in itertools.permutations(self._cluster.nodes, 2) if "mangle" in self._nemeses else ():
            self._cluster.wire(*link).drop_connections()
        return []

    async def tear_down(self) -> None:
        for change in self._cluster.origin.changes() if self._cluster.origin else ():
            if not change.is_refused and (key := change.key.removeprefix(KEY_PREFIX)) in self._load.key_names:
                at_us, result = self._recorder.clock.us_at(change.at_s), {"etag": change.etag or ""}
                self._record(
                    VERSION,
                    key,
                    client=DIRECT,
                    argument={"stamp": change.generation},
                    result=result,
                    outcome="ok",
                    invoke_us=at_us,
                    return_us=at_us,
                )

    def post_mortem(self) -> list[str]:
        return self._problems

    def report_fields(self) -> Mapping[str, object]:
        return {"manifest": CACHE_MANIFEST_NAME, "mutants": tuple(self._mutants)}

    async def _insist(self, kind: str, site: str, key: str, statuses: Sequence[int] = (200, 404)) -> None:
        async def is_answered() -> bool:
            request, node = self._draw(kind, site, key), self._rng.choice(self._cluster.nodes)
            request.deadline_s = FINAL_DEADLINE_S
            return await self._perform("final", site, node, request) in statuses

        try:
            await until(f"a {kind} of {site}/{key} gets {statuses[0]}", is_answered, 1.0)
        except BrokenPromise as error:
            self._problems.append(str(error))

    def _draw(self, kind: str, site: str, key: str) -> _Request:
        if kind in WRITE_MIX:
            return self._draw_write(kind, site, key)
        if kind == "list":
            return _Request("list", "GET", "", "?list-type=2")
        request = _Request("read", "HEAD" if kind == "head" else "GET", key)
        if kind == "bypass":
            request.query = "?partNumber=1"
        elif kind == "revalidate":
            request.headers["cache-control"] = "no-cache"
        else:
            request.argument = {"ttl_us": round(self._origin.ttl_s * 1e6), "may_be_stale": self._origin.serves_stale}
        if kind == "range":
            size_bytes = len(self._bodies.get(self._last_etags.get(key, ""), b""))
            first, last = sorted(self._rng.randint(1, size_bytes + 1) for _ in range(2))
            ranges = {f"{first}-{last}": (first, last + 1), f"{first}-": (first, None), f"-{last}": (-last, None)}
            text, request.span = self._rng.choice(list(ranges.items()))
            request.headers["range"] = f"bytes={text}"
        return request

    def _draw_write(self, kind: str, site: str, key: str) -> _Request:
        if kind == "delete":
            return _Request("delete", "DELETE", key)
        rng, stamp, etag = self._rng, next(self._numbers), self._last_etags.get(key, "")
        request = _Request("put", "PUT", key, headers={STAMP: str(stamp)}, body=b"", argument={"stamp": stamp})
        if kind == "copy":
            request.function, source = "copy", _path(site, rng.choice(self._load.key_names))
            request.headers |= {"x-amz-copy-source": source, "x-amz-metadata-directive": "REPLACE"}
            return request
        if kind == "swap":
            request.argument["expected"] = etag
            request.headers |= {"if-match": f'"{etag}"'} if etag else {"if-none-match": "*"}
        if etag in self._bodies and rng.random() < self._load.repeat_share:
            request.body = self._bodies[etag]
        else:
            (sizes,) = rng.choices(self._load.sizes, [each.weight for each in self._load.sizes])
            request.body = rng.randbytes(rng.randint(sizes.min_bytes, sizes.max_bytes))
        self._bodies[hashlib.md5(request.body, usedforsecurity=False).hexdigest()] = request.body
        request.headers["content-type"] = "application/octet-stream"
        return request

    async def _perform(self, client: str, site: str, node: str, request: _Request) -> int:
        """Send a request once, record it in the history, and return its status, or 0 if there was no response.

        A listing is recorded as one operation for each key.
        """
        invoke_us, status = self._recorder.clock.now_us(), 0
        results: Mapping[str, object] = {request.key: None} if request.key else {}
        try:
            response = await self._send(site, node, request)
        except (NotSent, Lost) as failure:
            outcome, error = "failed" if isinstance(failure, NotSent) else "unknown", str(failure)
        else:
            status, (outcome, error) = response.status, self._outcome(request, response)
            results = self._results(request, response) if outcome == "ok" else results
        common = {"client": client, "node": DIRECT if site == DIRECT else node, "outcome": outcome, "error": error}
        times = {"invoke_us": invoke_us, "return_us": self._recorder.clock.now_us()}
        for key, result in results.items():
            argument = request.argument | {"site": site}
            self._record(request.function, key, argument=argument, result=result, **common, **times)
        return status

    async def _send(self, site: str, node: str, request: _Request) -> Response:
        if request.function in WRITES and site != DIRECT:
            self._recorder.write_begins(node)
        headers = [*request.headers.items(), *(SOMEBODY if site == DIRECT else ())]
        with closing(self._to_origin() if site == DIRECT else self._cluster.connection(node)) as connection:
            target = _path(site, request.key) + request.query
            deadline_s = request.deadline_s or self._load.deadline_s
            return await connection.request(request.method, target, headers, request.body, deadline_s)

    def _outcome(self, request: _Request, response: Response) -> tuple[Outcome, str]:
        status = response.status
        if status == 200 and request.function == "list" and texts(response, "IsTruncated") == ["true"]:
            if "origin_malform" not in self._nemeses:
                self._problems.append("a list is truncated, although all keys fit into one page")
            return "failed", "truncated"
        if status == 501 and "expected" in request.argument and self._origin.flaw.startswith("write_ignores"):
            return "failed", str(status)
        if status < 300 or (status, request.function) == (404, "read"):
            return "ok", ""
        if status in (404, 412) and "expected" in request.argument:
            return "failed", ""
        is_usual = status == 503 or (status, request.function) in ((404, "copy"), (416, "read"))
        if not is_usual and self._nemeses.isdisjoint(_EXPLAINED_BY.get(status, ())):
            self._problems.append(f"a {request.function} of {request.key} gets {status}: {response.body[:300]!r}")
        is_unknown = status == 500 or response.headers.get(b"x-amberio-outcome") == b"unknown"
        return "unknown" if is_unknown else "failed", str(status)

    def _results(self, request: _Request, response: Response) -> Mapping[str, object]:
        if request.function == "list":
            listed = dict(zip(texts(response, "Key"), texts(response, "ETag"), strict=True))
            return {key: {"etag": listed.get(key, "").strip('"')} for key in self._load.key_names}
        headers = {name.decode(): value.decode() for name, value in response.headers.items()}
        etag = (texts(response, "ETag")[0] if request.function == "copy" else headers.get("etag", "")).strip('"')
        self._last_etags[request.key] = etag
        if request.function != "read":
            return {request.key: {"etag": etag}}
        if etag and request.method == "GET" and response.body != self._bodies.get(etag, b"")[slice(*request.span)]:
            self._problems.append(f"a read of {request.key} with {request.headers} gets other bytes than {etag} has")
        stamp, is_stale = int(headers[STAMP]) if STAMP in headers else None, headers.get("x-amberio-cache") == "stale"
        return {request.key: {"etag": etag, "stamp": stamp, "is_stale": is_stale}}

    def _record(self, function: str, key: str, **fields: Any) -> None:
        operation = Operation(id=next(self._numbers), function=function, key=key, **fields)
        self._recorder.record(operation, is_write=function in WRITES and operation.node != DIRECT)


def _path(site: str, key: str) -> str:
    return f"/{BUCKET}/{KEY_PREFIX}{key}" if site == DIRECT else f"/{site}/{key}"
