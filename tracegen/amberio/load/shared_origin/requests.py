"""The requests to shared buckets and to their origin: how they are drawn, sent and recorded in the history.

Bodies, statuses and the form of lists are checked here. `checker/systems/amberio/shared_cache.py` checks the rest.
"""

import hashlib
import itertools
import random
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from email.utils import parsedate_to_datetime
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from checker.operations import Operation, Outcome
from checker.systems.amberio.shared_cache import RENEW, SOME_OBJECT, WRITES
from tracegen.amberio.cluster.client import admin
from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender, Unavailable
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.origin.metadata import GENERATION
from tracegen.amberio.cluster.origin.s3 import BUCKET, SOMEBODY
from tracegen.amberio.cluster.scripting import completion, texts, xml
from tracegen.amberio.cluster.sim.small_limits import sometimes_aligned
from tracegen.amberio.load.shared_origin.lists import Listing, Page, Shown, draw_keys, draw_prefix
from tracegen.amberio.load.shared_origin.trace import HarnessTrace
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, AmberioScenario
from tracegen.core.cluster import PluginCluster, Response
from tracegen.core.errors import Lost, NotSent
from tracegen.core.workload import RunContext

DIRECT: Final = "origin"
STAMP: Final = f"x-amz-meta-{GENERATION}"
"""The metadata header that gives each write a unique number. The origin logs it for each version."""
READ_MIX: Final = {"get": 8, "range": 3, "head": 2, "list": 5, "browse": 4, "acl": 0.5}
"""The kinds of request that the cache can answer, with their weights. To browse is to list one folder."""
ASKING_MIX: Final = {"revalidate": 2, "relist": 1, "rebrowse": 2, "list_all": 0.5, "bypass": 1, "tagging": 0.5}
"""The kinds of read that go to the origin. The first four have `Cache-Control: no-cache`."""
WRITE_MIX: Final = {"put": 3, "swap": 2, "copy": 1, "upload": 0.5, "delete": 3, "delete_many": 2}
OPERATOR_MIX: Final = {"InvalidateCache": 0.2, "EvictCache": 0.2, "WarmCache": 0.3, "PinCache": 0.2}
SLOW_ORIGIN_US: Final = 2_000_000
"""The time after which a node may treat an origin that has not responded as unreachable (docs/operate/cache.md)."""
_QUERIES: Final = {"bypass": "?partNumber=1", "tagging": "?tagging", "acl": "?acl"}
_CACHE: Final = b"x-amberio-cache"
_EXPLAINED_BY: Final = {403: ("origin_refuse",), 500: ("disk_error",), 507: ("disk_full", "glitches")}
"""The kinds of fault that excuse each unusual HTTP status.

They excuse reads too because, as in any bucket, a read may have to write a register first.
"""


class Client(NamedTuple):
    """A client of the bucket `site`, or of the origin if that is `DIRECT`. `deadline_s` limits each request.

    The client sends its requests to `node`, or each to a random node if that is "".
    """

    name: str
    site: str
    deadline_s: float
    node: str = ""


@dataclass
class _Request:
    """A client's request to a shared bucket or to its origin.

    `argument` has the fields of the checker's `Access` for the history. `span` is the slice of the body that a read
    expects. `batch` has the keys of a DeleteObjects. A request without a `function` is not recorded.
    """

    function: str
    method: str
    key: str
    query: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    argument: dict[str, object] = field(default_factory=dict)
    span: tuple[int, int | None] = (0, None)
    batch: Sequence[str] = ()
    listing: Listing | None = None


class _Call(NamedTuple):
    """A list whose pages are all as fresh as the first: its beginning, and its results for `HarnessTrace.call`."""

    invoke_us: int
    received: dict[str, Mapping[str, object]]


class Requests:
    """The sender of all requests in a run with shared buckets.

    Attributes:
        keys: The keys that clients use, hot keys first.
        nemeses: The kinds of fault in the run, which excuse some statuses.
        problems: A message for each response that is wrong in itself.
        is_origin_reachable: Whether there are no faults, and every node has reached the origin since the last one.
        may_hide_keys: Whether nodes take the origin for a store that omits keys from its lists.
        trace: The harness's part of the cache's trace. Buckets must be attached through it.
    """

    def __init__(
        self, scenario: AmberioScenario, context: RunContext, deployment: Deployment, rng: random.Random
    ) -> None:
        assert scenario.shared_origin is not None
        self.keys = draw_keys(rng, scenario.workload.keys)
        self.nemeses = {fault.nemesis for fault in scenario.faults}
        self.problems: list[str] = []
        self.is_origin_reachable = False
        self.may_hide_keys = False
        self.trace = HarnessTrace(context)
        self._origin, self._load, self._rng = scenario.shared_origin, scenario.workload, rng
        self._cluster, self._recorder, self._to_origin = context.cluster, context.recorder, deployment.origin_connection
        self._numbers = itertools.count(1)
        self._bodies: dict[str, bytes] = {}
        self._uploads: dict[object, bytes] = {}  # by stamp, because the ETag of an upload depends on the store
        self._last_etags: dict[str, str] = {}

    async def perform(self, client: Client, kind: str, key: str) -> int:
        """Draw and send the requests of one action, such as all pages of a list, and stop at the first failure.

        `kind` is a name from one of the mixes. Return the last status, or 0 without an S3 response.
        """
        if kind in OPERATOR_MIX:
            settings = {"is_pinned": self._origin.pins or self._rng.random() < 0.5} if kind == "PinCache" else {}
            await self.operate(client, kind, draw_prefix(self._rng, key), **settings)
            return 0
        request = self._draw_write(kind, client.site, key) if kind in WRITE_MIX else self._draw_read(kind, key)
        if request.listing:
            response = await self._list(client, request)
        else:
            response = await (self._upload if kind == "upload" else self._exchange)(client, request)
        return response.status if response else 0

    async def operate(self, client: Client, operation: str, prefix: str, **settings: object) -> bool:
        """Send an operator's command once, and return whether it has succeeded.

        The reference model checks the response. Here, the command must only break no promise.
        """
        parameters = {"bucket": client.site, "prefix": prefix, **settings}
        sender = Sender(self._cluster, self._rng.choice(self._cluster.nodes), ROOT_KEY, timeout_s=client.deadline_s)
        invoke_us, has_succeeded = self._recorder.clock.now_us(), False
        with suppress(Unavailable):
            has_succeeded = not (await admin.call(sender, operation, parameters)).error
        if operation == "WarmCache":
            self._record_renewal(client, prefix, invoke_us, is_over=has_succeeded)
        elif operation == "PinCache":  # A pin goes on listing its prefix.
            self._record_renewal(client, prefix, invoke_us, is_over=False)
        return has_succeeded

    def size_bytes(self, key: str) -> int:
        """Return the size of the object that a client has last seen at a key, or 0 if that is unknown."""
        return len(self._bodies.get(self._last_etags.get(key, ""), b""))

    def record(self, function: str, key: str, **fields: Any) -> None:
        """Add an operation to the history. `fields` are those of `Operation`."""
        operation = Operation(id=next(self._numbers), function=function, key=key, **fields)
        self._recorder.record(operation, is_write=function in WRITES and operation.node != DIRECT)

    def _draw_read(self, kind: str, key: str) -> _Request:
        request = _Request("read", "HEAD" if kind == "head" else "GET", key, _QUERIES.get(kind, ""))
        if kind in ("list", "relist", "list_all"):
            listing = Listing() if kind == "list_all" else Listing.draw(self._rng, key, self.keys)
            request = _Request("list", "GET", "", listing=listing)
        elif kind in ("browse", "rebrowse"):
            folder = key[: draw_prefix(self._rng, key).rfind("/") + 1]
            request = _Request("list", "GET", "", listing=Listing(prefix=folder, delimiter="/"))
        if kind in READ_MIX:
            request.argument = {"ttl_us": round(self._origin.ttl_s * 1e6), "may_be_stale": self._origin.serves_stale}
        elif kind not in _QUERIES:
            request.headers["cache-control"] = "no-cache"
        if kind == "acl":  # Its response does not say where it came from.
            request.argument["is_stale"] = self._origin.serves_stale
        if kind == "range":
            first, last = sometimes_aligned(*(self._rng.randint(1, self.size_bytes(key) + 1) for _ in range(2)))
            ranges = {f"{first}-{last}": (first, last + 1), f"{first}-": (first, None), f"-{last}": (-last, None)}
            text, request.span = self._rng.choice(list(ranges.items()))
            request.headers["range"] = f"bytes={text}"
        return request

    def _draw_write(self, kind: str, site: str, key: str) -> _Request:
        if kind == "delete":
            return _Request("delete", "DELETE", key)
        if kind == "delete_many":
            prefix = key[: self._rng.randint(1, len(key))]
            batch = [each for each in self.keys if each.startswith(prefix)]
            start = KEY_PREFIX if site == DIRECT else ""
            headers, body = batch_delete(*(xml(Key=start + each) for each in batch))
            return _Request("delete", "POST", "", "?delete", headers, body, batch=batch)
        rng, stamp, etag = self._rng, next(self._numbers), self._last_etags.get(key, "")
        request = _Request("put", "PUT", key, headers={STAMP: str(stamp)}, body=b"", argument={"stamp": stamp})
        if kind == "copy":
            request.function, source = "copy", _path(site, rng.choice(self.keys))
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

    async def _upload(self, client: Client, put: _Request) -> Response | None:
        """Send the body of a PUT as a multipart upload, in which the first part may replace an earlier one."""
        body = self._uploads[put.argument["stamp"]] = put.body or b""
        response = await self._exchange(client, _Request("", "POST", put.key, "?uploads", put.headers, b""))
        if response is None or response.status != 200:
            return response
        query, etags = f"?uploadId={quote(texts(response, 'UploadId')[0], safe='')}", {}
        # Only the simulated origin accepts a small part that is not the last.
        cut = len(body) if isinstance(self._cluster, PluginCluster) else self._rng.randint(0, len(body))
        parts = [(1, body[:cut][::-1]), (1, body[:cut]), (2, body[cut:])]
        headers = {"content-type": put.headers["content-type"]}
        for number, part in parts[self._rng.randint(0, 1) : 3 if body[cut:] else 2]:
            request = _Request("", "PUT", put.key, f"{query}&partNumber={number}", headers, part)
            if (response := await self._exchange(client, request)) is None or response.status != 200:
                return response
            etags[number] = response.headers[b"etag"].decode()
        document = completion(etags.items()).encode()
        return await self._exchange(client, replace(put, method="POST", query=query, headers=headers, body=document))

    async def _list(self, client: Client, request: _Request) -> Response | None:
        """Request all pages of a list, and return the last response. Pages that follow tokens count as one call."""
        assert request.listing
        with self.trace.call(client.site, self._keys_read_by(request) if request.listing.is_v2 else ()) as received:
            whole = _Call(self._recorder.clock.now_us(), received) if request.listing.is_v2 else None
            while (response := await self._exchange(client, request, whole)) and response.status == 200:
                page = Page(request.listing, response.body, self.keys)
                if not page.is_well_formed():
                    self.problems.append(f"{request.listing} gets the page {response.body[:1000]!r}")
                    break
                if page.following is None:
                    break
                request.listing = page.following
        return response

    async def _exchange(self, client: Client, request: _Request, whole: _Call | None = None) -> Response | None:
        """Send a request once, record an operation for each key that it concerns, and return the response, if any.

        `whole` is the call of which the request is a part, if it is a page of a list with tokens.
        """
        node = DIRECT if client.site == DIRECT else client.node or self._rng.choice(self._cluster.nodes)
        invoke_us, response = whole.invoke_us if whole else self._recorder.clock.now_us(), None
        shown: list[Shown] = [(request.function, key, {}) for key in request.batch or [request.key] if key]
        with self.trace.call(client.site, () if whole else self._keys_read_by(request)) as own:
            received = whole.received if whole else own
            try:
                response = await self._send(client, node, request)
            except (NotSent, Lost) as failure:
                outcome, error = "failed" if isinstance(failure, NotSent) else "unknown", str(failure)
            else:
                outcome, error = self._outcome(request, response)
                if outcome == "ok" and request.function not in ("", "delete"):
                    shown = list(self._shown(request, response))
            source = response.headers.get(_CACHE) if response else None
            staleness = {"is_stale": True} if source == b"stale" else {}
            for function, key, result in shown if outcome == "ok" and source != b"bypass" else ():
                # The lists of some origins prove no absence, so nodes do not publish the keys that those omit.
                if function == "read" or (function == "list" and (result or source == b"hit")):
                    received[key] = result | staleness
        common = {"client": client.name, "node": node, "outcome": outcome, "error": error}
        times = {"invoke_us": invoke_us, "return_us": self._recorder.clock.now_us()}
        argument = request.argument | {"site": client.site}
        if self.is_origin_reachable and times["return_us"] - invoke_us < SLOW_ORIGIN_US:
            argument["is_origin_reachable"] = True
        if self.may_hide_keys:
            argument["may_hide_keys"] = True
        for function, key, result in shown if request.function else ():
            self.record(function, key, argument=argument, result=result | staleness, **common, **times)
        if request.listing and source != b"hit":
            self._record_renewal(client, request.listing.prefix, invoke_us, is_over=source == b"miss")
        return response

    def _keys_read_by(self, request: _Request) -> list[str]:
        if request.listing:
            return [key for key in self.keys if key.startswith(request.listing.prefix)]
        return [request.key] if request.function == "read" and not request.query else []

    def _record_renewal(self, client: Client, prefix: str, invoke_us: int, *, is_over: bool) -> None:
        common = {"client": client.name, "argument": {"site": client.site}, "outcome": "ok" if is_over else "unknown"}
        for key in (key for key in self.keys if key.startswith(prefix)):
            self.record(RENEW, key, invoke_us=invoke_us, return_us=self._recorder.clock.now_us(), **common)

    async def _send(self, client: Client, node: str, request: _Request) -> Response:
        if request.function in WRITES and node != DIRECT:
            self._recorder.write_begins(node)
        headers = [*request.headers.items(), *(SOMEBODY if node == DIRECT else ())]
        with closing(self._to_origin() if node == DIRECT else self._cluster.connection(node)) as connection:
            target = _path(client.site, request.key) + (request.listing or request).query
            return await connection.request(request.method, target, headers, request.body, client.deadline_s)

    def _outcome(self, request: _Request, response: Response) -> tuple[Outcome, str]:
        status = response.status
        if status == 200 and request.method == "POST" and (codes := texts(response, "Code")):
            return "unknown", codes[0]
        if status == 501 and "expected" in request.argument and self._origin.flaw.startswith("write_ignores"):
            return "failed", str(status)
        if status < 300 or (status, request.function) == (404, "read"):
            return "ok", ""
        if status in (404, 412) and "expected" in request.argument:
            return "failed", ""
        if status == 409 and "expected" in request.argument and "origin_conflict" in self.nemeses:
            return "failed", str(status)
        if status == 404 and "uploadId=" in request.query and "origin_aborted_upload" in self.nemeses:
            return "failed", str(status)
        is_usual = status == 503 or (status, request.function) in ((404, "copy"), (416, "read"))
        if not is_usual and self.nemeses.isdisjoint(_EXPLAINED_BY.get(status, ())):
            self.problems.append(
                f"{request.method} {request.key}{request.query} gets {status}: {response.body[:300]!r}"
            )
        is_unknown = status == 500 or response.headers.get(b"x-amberio-outcome") == b"unknown"
        return "unknown" if is_unknown else "failed", str(status)

    def _shown(self, request: _Request, response: Response) -> Iterator[Shown]:
        if request.listing:
            yield from Page(request.listing, response.body, self.keys).shown()
        elif request.query in ("?tagging", "?acl"):
            yield "read", request.key, {"etag": SOME_OBJECT if response.status == 200 else ""}
        else:
            yield request.function, request.key, self._object_in(request, response)

    def _object_in(self, request: _Request, response: Response) -> dict[str, object]:
        headers = {name.decode(): value.decode() for name, value in response.headers.items()}
        has_document = request.function == "copy" or request.method == "POST"
        etag = (texts(response, "ETag")[0] if has_document else headers.get("etag", "")).strip('"')
        self._last_etags[request.key] = etag
        if request.function != "read" or not etag:
            return {"etag": etag}
        stamp = int(headers[STAMP]) if STAMP in headers else None
        body = self._bodies.get(etag, self._uploads.get(stamp, b""))
        if request.method == "GET" and response.body != body[slice(*request.span)]:
            self.problems.append(f"a read of {request.key} with {request.headers} gets other bytes than {etag} has")
        modified_s = int(parsedate_to_datetime(headers["last-modified"]).timestamp())
        size_bytes = int((headers.get("content-range") or headers["content-length"]).rpartition("/")[2])
        return {"etag": etag, "stamp": stamp, "size_bytes": size_bytes, "modified_s": modified_s}


def batch_delete(*entries: str) -> tuple[dict[str, str], bytes]:
    """Return the headers and the body of a DeleteObjects request, given the XML inside each element `Object`."""
    body = xml(Delete="".join(xml(Object=each) for each in entries)).encode()
    digest = b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
    return {"content-md5": digest, "content-type": "application/xml"}, body


def _path(site: str, key: str) -> str:
    return f"/{BUCKET}/{key and KEY_PREFIX + key}" if site == DIRECT else f"/{site}/{key}"
