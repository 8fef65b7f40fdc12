"""Compares what nodes say that they found at their origin with the log of the origin's responses.

There is one rule for probes, lookups, fetches of pages and the misses and writes of shared buckets: the origin must
have given this response, about this key, to this node, in this exchange. A node sends the id of the exchange with each
request (impl/origin/remote/client/exchange.py), so no clocks are compared. A response supports only one claim of each
kind, so a node cannot pass off an old response as a new one.

Events on fences and on the checkpoint's manifest also name the condition of each write, and the content of a fence.
Sites agree only through these two objects, so this comparison is what joins the replays of different sites. The log
must also show each chunk of the checkpoint that a node calls uploaded, and the return of an earlier manifest.

An import may use a response of any age if no register of its path was forgotten. That claim is compared with the
import's proposal, which the register's replay checks against the states of the replicas.
"""

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby, islice
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.errors import CannotCheck
from checker.history.model import TracedRun
from checker.systems.amberio.origin import LINES_MAX
from checker.trace.load import run_events, select_events
from checker.verdict import RUN, Anomaly, Check

RESPONSES: Final = "origin-responses.ndjson"
CACHE_TRACE: Final = "cache.ndjson"
NOT_COMPARED: Final = "what nodes claim about their origin was not compared with a log of the origin"
_KINDS: Final = ("Probe", "Ask", "Fetch", "Evict")
_SITE_KINDS: Final = ("ReadFence", "InspectFence", "WriteFence", "ReadManifest", "PublishManifest", "VacateOrigin")
_NOT_IN_LOG: Final = {
    "Ask": "responses came from a list, from the index or through another node",
    "Fetch": "fetches of pages have no request of their own, or are of recorded versions",
    "Evict": "evictions claim that no upload needs their parts",
}


class LoggedResponse(msgspec.Struct, frozen=True):
    """A response that the origin gave to a node, as logged in origin-responses.ndjson.

    Attributes:
        exchange: The id that the node sent with its request.
        etag: The object's ETag, or None if the key has no object.
        generation: The generation in the object's label (the metadata that Amberio adds), or 0 without a label.
        condition: The request's If-Match or If-None-Match.
        fence: The body of the response if the object is a fence, and otherwise "".
    """

    node: str
    exchange: str
    key: str
    etag: str | None
    generation: int = 0
    condition: str | None = None
    fence: str = ""


class TraceClaim(NamedTuple):
    """A trace event's statement about what a node found at the origin.

    Attributes:
        kind: The name of the event.
        exchange: The id that the node sent with its request.
        key: The end of the object's key at the origin.
        etag: The ETag that was found. None means that there was no object, and "" that the event names no ETag.
        generation: The generation in the object's label. 0 claims nothing, because a node ignores the label of a
            register that it has forgotten.
    """

    kind: str
    node: str
    exchange: str
    key: str
    etag: str | None
    generation: int = 0

    def fits(self, response: LoggedResponse) -> bool:
        """Return whether the response confirms the ETag and the generation, as far as this claim states them."""
        return self.etag in ("", response.etag) and self.generation in (0, response.generation)


class _Event(msgspec.Struct):
    """The fields of `Probe`, `Ask`, `Fetch` and `Evict` events from which claims are made."""

    event: str
    node: str
    cause: tuple[str, ...] = ()
    path: str = ""
    found_etag: str | None = None
    found_generation: int = 0
    lookup: str = ""
    subject: str = ""
    source: str = ""
    etag: str | None = None
    exchange: str = ""
    origin_key: str = ""
    version: str = ""
    is_labelled: bool = False
    label: str = ""
    request: str = ""
    key: list[dict[str, str]] = []


class _Exchange(msgspec.Struct, frozen=True):
    id: str
    key: str
    etag: str | None
    condition: str | None


class _SiteEvent(msgspec.Struct):
    event: str
    node: str
    at_origin: _Exchange | None
    found: dict[str, object] | None = None
    checkpoint: str = ""
    is_rewound: bool = False


class _Upload(msgspec.Struct):
    """The fields of `UploadSection` that give the start of each uploaded chunk's key."""

    node: str
    checkpoint: str
    prefix: str
    uploaded: list[tuple[int, str]]


class _Write(msgspec.Struct):
    """The fields of `Import`, and of the `Propose` or `Claim` that has written the imported head."""

    event: str
    node: str
    subject: str = ""
    was_forgotten: bool = False
    path: str = ""
    was_generation: int = 0
    condition_generation: int = 0


def check(run: TracedRun) -> Check:
    """Compare what a run's nodes claim to have found at the origin with the origin's log of responses.

    The result has "false-claim" anomalies for claims that no response supports. Its notes say which claims could not be
    compared, for example because the run has no such log.

    Raises:
        CannotCheck: The log or a trace cannot be read.
    """
    log = run.directory / RESPONSES
    if not log.is_file():
        return Check(RUN, notes=not_compared(run))
    responses, of_site = _read_log(log), check_site(run.directory / "traces", log)
    found = [(event.event, _claim_of(event)) for event in _events(run.directory)]
    claims = [claim for kind, claim in found if claim and kind != "Fetch"]
    claims += dict.fromkeys(claim for kind, claim in found if claim and kind == "Fetch")  # Each page has an event.
    others = Counter(kind for kind, claim in found if claim is None)
    return Check(
        RUN,
        [Anomaly("false-claim", text) for text in islice(false_claims(claims, responses), LINES_MAX)]
        + of_site.anomalies,
        notes=[f"not compared with the origin's log: {count:,} {_NOT_IN_LOG[kind]}" for kind, count in others.items()]
        + of_site.notes,
    )


def check_site(traces: Path, log: Path) -> Check:
    """Compare one site's events about fences and the checkpoint with the origin's log of responses.

    The result has "false-claim" anomalies for events that no response supports. A key that the log never mentions
    belongs to an origin without a log, so its events are only counted in a note. The site's imports are compared with
    their proposals, which needs no log.

    Args:
        traces: The directory with the site's trace files.
        log: A file with one `LoggedResponse` on each line. It may include responses to other sites.

    Raises:
        CannotCheck: The log or a trace cannot be read.
    """
    events = list(run_events(traces, _SITE_KINDS, _SiteEvent))
    claims = [(event, event.at_origin) for event in events if event.at_origin]
    responses = _read_log(log) if events and log.is_file() else []
    fences = defaultdict[_Exchange, list[str]](list)
    for each in responses:
        fences[_Exchange(each.exchange, each.key, each.etag, each.condition)].append(each.fence)
    keys = {exchange.key for exchange in fences}
    compared = [(event, claim) for event, claim in claims if claim.key in keys]
    unanswered = (
        f"{claim.key}: {event.event} of {event.node} claims {event.found or 'the object'} with the ETag {claim.etag} "
        f"and the condition {claim.condition} in the exchange {claim.id}, but the origin gave no such response"
        for event, claim in compared
        if not any(event.found is None or _is_fence(body, event.found) for body in fences[claim])
    )
    uploads = run_events(traces, ("UploadSection",), _Upload) if keys else ()
    series = {event.checkpoint for event, _ in compared}
    logged = (upload for upload in uploads if upload.checkpoint in series)
    false = chain(
        unanswered, _false_rewinds(events, responses), _false_uploads(logged, responses), _false_imports(traces)
    )
    others = len(claims) - len(compared)
    return Check(
        RUN,
        [Anomaly("false-claim", text) for text in islice(false, LINES_MAX)],
        notes=[f"not compared with the origin's log: {others:,} requests for fences and manifests"] if others else [],
    )


def not_compared(run: TracedRun) -> list[str]:
    """Return a note that the run's claims about its origin were not checked, or [] if it has no claims."""
    return [NOT_COMPARED] if run.traces.of_kinds(_KINDS + _SITE_KINDS) else []


def false_claims(claims: Iterable[TraceClaim], responses: Sequence[LoggedResponse]) -> Iterator[str]:
    """Yield a message for each claim that no logged response of the origin supports."""
    by_exchange = defaultdict[tuple[str, str], list[LoggedResponse]](list)
    for response in responses:
        by_exchange[response.node, response.exchange].append(response)
    keys = {response.key for response in responses}
    unused: dict[tuple[str, ...], list[LoggedResponse]] = {}
    for claim in claims:
        given = [each for each in by_exchange[claim.node, claim.exchange] if each.key.endswith(claim.key)]
        left = unused.setdefault((claim.kind, claim.node, claim.exchange, claim.key), given)
        if support := next(filter(claim.fits, left), None):
            left.remove(support)
        elif claim.etag is not None or any(key.endswith(claim.key) for key in keys):
            # Otherwise the origin may be unable to hold this key, and then no node asks for it.
            answered = f"answered {_described(left[-1])}" if left else "gave no response for it"
            yield (
                f"{claim.key}: {claim.kind} of {claim.node} claims {_described(claim)} in the exchange "
                f"{claim.exchange}, but the origin {answered}"
            )


def _false_rewinds(events: Iterable[_SiteEvent], responses: Sequence[LoggedResponse]) -> Iterator[str]:
    """Yield a message for each claim that an earlier manifest was put back, if no ETag of that key has ever returned.

    Such a claim suspends the invariant of Checkpoint.tla. It need not name the ETag that has returned, because another
    node may already have replaced that manifest.
    """
    for node, read in ((each.node, each.at_origin) for each in events if each.is_rewound):
        if read is None:
            yield f"ReadManifest of {node} claims that an earlier manifest was put back, but names no response"
            continue
        etags = [etag for etag, _ in groupby(each.etag for each in responses if each.key == read.key and each.etag)]
        if etags and len(etags) == len(set(etags)):
            yield f"{read.key}: ReadManifest of {node} claims that an earlier manifest was put back, but none was"


def _false_uploads(uploads: Iterable[_Upload], responses: Sequence[LoggedResponse]) -> Iterator[str]:
    """Yield a message for each chunk that is called uploaded, although the origin has never had it.

    The response may have gone to any node, because a save can resume that of another node.
    """
    stored = sorted(each.key for each in responses if each.etag)
    for upload in uploads:
        for start in (f"{upload.prefix}{number}-{digest}" for number, digest in upload.uploaded):
            at = bisect_left(stored, start)
            if not any(key.startswith(start) for key in stored[at : at + 1]):
                yield f"{start}: UploadSection of {upload.node} claims this chunk, but the origin has never had it"


def _false_imports(traces: Path) -> Iterator[str]:
    """Yield a message for each import that wrongly claims that its path's register cannot have been forgotten.

    An import is conditional on the generation that its node saw before the lookup. If the proposal finds exactly that
    generation, nothing was written in between. A forgotten register leaves a higher one, the floor of its slot.
    A node proposes one change of a path at a time, so the proposal is its last one for the path.
    """
    paths = {each.subject for each in run_events(traces, ("Import",), _Write)}
    is_unwritten: dict[tuple[str, str], bool] = {}
    for each in run_events(traces, ("Propose", "Claim", "Import"), _Write) if paths else ():
        if each.path in paths:
            is_unwritten[each.node, each.path] = each.was_generation == each.condition_generation
        elif each.event == "Import" and not each.was_forgotten and not is_unwritten.get((each.node, each.subject)):
            yield f"{each.subject}: Import of {each.node} claims that nothing was forgotten, but no proposal shows that"


def _read_log(log: Path) -> list[LoggedResponse]:
    try:
        return msgspec.json.Decoder(LoggedResponse).decode_lines(log.read_bytes())
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise CannotCheck(f"{log}: {error}") from error


def _is_fence(body: str, found: dict[str, object]) -> bool:
    """Return whether the fence that an event `found` matches the logged body, which is "" for no fence."""
    if not body:
        return found.get("state") == "missing"
    try:
        fence = msgspec.json.decode(body)
        return found == {
            "owner": fence["owner"],
            "state": fence["state"],
            "lease_ms": math.ceil(fence["lease_s"] * 1000),
        }
    except (msgspec.DecodeError, KeyError, TypeError):
        return False


def _events(run: Path) -> Iterator[_Event]:
    yield from run_events(run / "traces", _KINDS, _Event)
    if (run / CACHE_TRACE).is_file():
        yield from select_events(run / CACHE_TRACE, ("Ask",), _Event)


def _claim_of(event: _Event) -> TraceClaim | None:
    kind, node = event.event, event.node
    if kind == "Probe":  # Its exchange is named after the event that established the head.
        exchange = "".join(event.cause[:1])
        return TraceClaim(kind, node, exchange, _end_of_key(event.path), event.found_etag, event.found_generation)
    if kind == "Ask" and event.source == "object" and event.key:  # The object begins with its ETag.
        etag = event.key[0].get("object", "").partition(" ")[0]
        return TraceClaim(kind, node, event.request, _end_of_key(event.key[0].get("key", "")), etag or None)
    if kind == "Ask" and event.source == "origin":
        return TraceClaim(kind, node, event.lookup, _end_of_key(event.subject), event.etag)
    if kind == "Fetch" and event.exchange:
        generation = (event.label or event.version).rpartition(" ")[2]
        if event.is_labelled and generation.isdecimal():
            return TraceClaim(kind, node, event.exchange, event.origin_key, "", int(generation))
        return TraceClaim(kind, node, event.exchange, event.origin_key, event.version)
    return None


def _end_of_key(path: str) -> str:
    """Return the suffix that a path's key at the origin must have: the path without its bucket.

    Return "" for an internal path, because the key of a version's record does not end with its path.
    """
    return "" if path.startswith("/") else path.split("/", 1)[-1]


def _described(found: TraceClaim | LoggedResponse) -> str:
    if found.etag is None:
        return "no object"
    return f"the object {found.etag}".strip() + (f" of generation {found.generation}" if found.generation else "")
