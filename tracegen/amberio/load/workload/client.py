"""The workload's client, which draws operations, executes them with retries, and records them."""

import hashlib
import math
import random
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final

from checker.operations import Outcome
from checker.systems.amberio.operations import OperationKind
from tracegen.amberio.cluster.sim.small_limits import sometimes_aligned
from tracegen.amberio.load.workload.api import Api
from tracegen.amberio.load.workload.exchange import (
    NULL,
    NULL_VERSION,
    Condition,
    Read,
    Result,
    TaggedConnection,
    Version,
    Write,
    request_id,
)
from tracegen.amberio.load.workload.mix import Intention, Mix, OperationSource, Pace, body
from tracegen.amberio.load.workload.native import Native
from tracegen.amberio.load.workload.recording import MAKES_VERSION, ObjectRecorder, SentWrite, Window, execute_read
from tracegen.amberio.scenarios.operations import CONDITION_OF, LISTS
from tracegen.amberio.scenarios.scenario import LoadShape
from tracegen.core.cluster import Cluster, Connection
from tracegen.core.errors import Lost, NotSent

SHUN_S: Final = 1.0  # how long a client avoids a node that did not answer
REPLAYS_KEPT: Final = 32
UNEXPECTED_KEPT: Final = 20
VERSIONS_KEPT: Final = 12
MAKES_SHARE: Final = 0.5
USED_ID_EVERY: Final = 5
DISTINCT_BYTES: Final = 8
"""The size from which two random bodies can be assumed to differ."""
REPEATED_OF: Final = 8
"""The number of most recent bodies from which a put chooses when it repeats a body."""
NO_ETAG: Final = "0" * 32
LIST_PAGES: Final = (2, 10, 1000)
"""The page sizes of listings."""
KEY_LIST_EVERY: Final = 4
"""The interval, in a client's operations, at which a listing uses a key as its prefix, with one path per page."""
AT_END_EVERY: Final = 2
"""The interval, in a client's operations, at which a range begins at the body's last byte or just after it."""
SUFFIX_EVERY: Final = 3
"""The interval, in a client's operations, at which a range is counted from the end of the body."""


@dataclass
class Shared:
    """The state that all clients of a run share."""

    seed: int
    prefix: str
    keys: Sequence[str]
    workload: LoadShape
    cluster: Cluster
    recorder: ObjectRecorder
    api: Api = field(default_factory=Native)
    window: Window = field(default_factory=Window)
    replay_s: float = math.inf
    """The age up to which nodes must recognize a write's id. It is finite if they may evict the path's register."""
    etags: dict[str, str] = field(default_factory=dict)
    generations: dict[str, int] = field(default_factory=dict)
    bodies: dict[str, tuple[str, int, int]] = field(default_factory=dict)
    """The client, operation number and size from which `mix.body` regenerates each written body, by ETag."""
    versions: defaultdict[str, deque[Version]] = field(
        default_factory=lambda: defaultdict(lambda: deque(maxlen=VERSIONS_KEPT))
    )
    """The newest versions of each path that clients have seen, including deleted ones."""
    retries: int = 0
    unexpected: Counter[str] = field(default_factory=Counter)

    def note_unexpected(self, line: str) -> None:
        """Count a response that the API does not allow, keeping at most `UNEXPECTED_KEPT` distinct messages."""
        if line in self.unexpected or len(self.unexpected) < UNEXPECTED_KEPT:
            self.unexpected[line] += 1


class ObjectClient:
    """A client that performs one operation on objects at a time, and records each in the run's history.

    Args:
        home: The node to which the client usually sends its requests.
        script: The source of the operations, or None to draw them from the scenario's mix.
    """

    def __init__(self, name: str, home: str, shared: Shared, script: OperationSource | None = None) -> None:
        self._name = name
        self._home = home
        self._shared = shared
        self._draw = random.Random(f"{shared.seed}/client/{name}")
        self._source: OperationSource = script or Mix(shared.workload, shared.keys, self._draw)
        self._connections: dict[str, Connection] = {}
        self._shunned_until_us: dict[str, int] = {}
        self._finished: deque[Write] = deque(maxlen=REPLAYS_KEPT)
        self._made: dict[tuple[str, str, int | None], str] = {}
        """The id of the write that created each generation, by (path, write id sent, generation returned)."""
        self._count = 0

    async def run(self, until_us: int, pace: Pace, is_extended: Callable[[], bool] = lambda: False) -> None:
        """Execute operations until none are left or the load ends, and then close the connections.

        Args:
            until_us: The end of the load, on the recorder's clock.
            pace: The function that waits before each operation.
            is_extended: A function that returns true while the load must continue beyond `until_us`.
        """
        now_us = self._shared.recorder.clock.now_us
        try:
            while (intention := self._source.next()) is not None:
                await pace(intention)
                if now_us() >= until_us and not is_extended():
                    return
                await self._perform(intention)
        finally:
            for connection in self._connections.values():
                connection.close()

    async def _perform(self, intention: Intention) -> None:
        self._count = intention.listed.op if intention.listed else self._count + 1
        kind = intention.kind
        if kind in LISTS:
            await self._read(self._list(intention), intention)
        elif kind.startswith("get") or self._shared.window.is_full(intention.path):
            await self._read(self._get(intention), intention)
        elif kind == "put_replay":
            await self._replay(intention)
        elif kind == "put_replay_late":
            await self._replay_late(intention)
        elif kind == "multipart_copy":
            await self._copy_in_parts(intention)
        else:
            await self._write(self._new_write(intention), intention)

    def _list(self, intention: Intention) -> Read:
        kind: OperationKind = "list_versions" if intention.kind == "list_versions" else "list"
        read = Read(self._name, self._count, kind, self._shared.prefix, "", self._shared.workload.deadline_s)
        if intention.listed:
            return replace(read, path=intention.path, page=intention.listed.page)
        page = self._draw.choice(LIST_PAGES)
        return (
            replace(read, path=intention.path, page=1)
            if self._count % KEY_LIST_EVERY == 0
            else replace(read, page=page)
        )

    def _get(self, intention: Intention) -> Read:
        path = intention.path
        read = Read(self._name, self._count, "get", path, "", self._shared.workload.deadline_s)
        etag = self._shared.etags.get(path)
        if intention.kind == "get_version":
            return replace(read, version=self._version(intention, path))
        if intention.kind == "get_range" and intention.listed:
            return replace(read, span=intention.listed.span)
        if intention.kind == "get_range":
            first = self._draw.randrange(intention.size_bytes + 1)
            first, last = sometimes_aligned(first, first + self._draw.randrange(intention.size_bytes + 1))
            if self._count % AT_END_EVERY == 0 and etag in self._shared.bodies:
                first = self._shared.bodies[etag][2] - self._draw.randrange(2)
                last = max(first, 0) + 1
                return replace(read, span=(max(first, 0), last))
            return replace(read, span=(-1 - first, -1) if self._count % SUFFIX_EVERY == 0 else (first, last))
        if etag is not None and intention.kind == "get_if_match":
            return replace(read, condition=Condition("etag_is", etag))
        if etag is not None and intention.kind == "get_if_none_match":
            return replace(read, condition=Condition("etag_is_not", etag))
        return read

    async def _read(self, read: Read, intention: Intention) -> None:
        node = self._choose_node(intention, 0)
        shared = self._shared
        result = await execute_read(replace(read, node=node), shared.api, self._connection(node), shared.recorder)
        if result is None:
            self._shun(node)
        else:
            self._check_piece(read, result)
        self._note(read.path, result, shows_current=read.kind == "get" and read.version is None)

    def _check_piece(self, read: Read, result: Result) -> None:
        """Check that a range of a known body has the right bytes."""
        known = self._shared.bodies.get(result.etag or "")
        if result.piece is None or known is None:
            return
        first, content = result.piece.start, result.piece.content
        if content != body(self._shared.seed, *known)[first : first + len(content)]:
            self._shared.note_unexpected(f"206 wrong bytes for {read.span} of {read.path}, etag {result.etag}")

    def _new_write(self, intention: Intention) -> Write:
        path = intention.path
        word = intention.kind.partition("_")[0]
        kind: OperationKind = "put"
        match word:
            case "tag" | "copy":
                kind = word
            case "delete":
                kind = "delete" if intention.kind == "delete_version" else self._shared.api.delete_kind
        earlier = self._with_used_id(path) if intention.kind == "put" else None
        author, size_bytes = (None, intention.size_bytes) if earlier else self._author(intention)
        if earlier and self._count % 2 and len(earlier.body) >= DISTINCT_BYTES:
            size_bytes = len(earlier.body)  # only the bytes tell the two apart
        content = b""
        if kind == "put":
            content = body(self._shared.seed, *(author or (self._name, self._count)), size_bytes)
        source, source_version = self._source_of_copy(intention) if kind == "copy" else (None, None)
        return Write(
            begun_us=self._shared.recorder.clock.now_us(),
            op=self._count,
            kind=kind,
            path=path,
            write_id=f"s{self._shared.seed}-{self._name}-{self._count}",
            body=content,
            condition=self._condition(intention),
            bound=self._shared.window.begin(path),
            sha256=hashlib.sha256(content).hexdigest() if kind == "put" else None,
            version=self._version(intention, path) if intention.kind in _OF_OWN_VERSION else None,
            source=source,
            source_version=source_version,
            parts=self._parts(intention) if word == "multipart" else 0,
            hold_s=intention.listed.hold_s if intention.listed else 0.0,
            used_id=earlier.sent_id if earlier else "",
            like=f"{author[0]}/{author[1]}" if author else "",
        )

    def _author(self, intention: Intention) -> tuple[tuple[str, int] | None, int]:
        """Choose a put's body: return the (client, operation) whose body it repeats, or None, and the size."""
        known, share = self._shared.bodies, self._shared.workload.repeat_share
        if intention.listed and intention.listed.like:
            return _author_named(intention.listed.like), intention.size_bytes
        if not share or not known or intention.listed or self._draw.random() >= share:
            return None, intention.size_bytes
        author, number, size_bytes = self._draw.choice(list(islice(reversed(known.values()), REPEATED_OF)))
        return (author, number), size_bytes

    def _parts(self, intention: Intention) -> int:
        if intention.listed:
            return intention.listed.parts
        most = self._shared.workload.parts_max
        return self._draw.randint(1, most) if most > 1 else 1

    def _with_used_id(self, path: str) -> Write | None:
        """Return an earlier put of the path whose write id the next put is to reuse, or usually None.

        The node must not mistake the new put for a retry of the earlier one.
        """
        if self._count % USED_ID_EVERY:
            return None
        return next((write for write in reversed(self._finished) if write.path == path), None)

    def _version(self, intention: Intention, path: str) -> Version:
        """Choose a version of the path that a client has seen, or the null version."""
        known = self._shared.versions.get(path, ())
        if intention.listed:
            return next((each for each in known if each.made_by == intention.listed.made_by), NULL)
        return self._draw.choice((*known, NULL)) if known else NULL

    def _source_of_copy(self, intention: Intention) -> tuple[str, Version | None]:
        listed = intention.listed
        source = self._shared.prefix + listed.source if listed else self._draw.choice(self._shared.keys)
        return source, self._version(intention, source) if intention.kind == "copy_version" else None

    def _condition(self, intention: Intention) -> Condition:
        """Return the precondition for an operation, based on the path's last seen state.

        If no ETag is known, the condition either uses an ETag that no object has, or is replaced by a condition under
        which the write can create the object.
        """
        operation, _, asked = intention.kind.partition("_if_")
        kind = CONDITION_OF.get(asked, "none")
        etag = self._shared.etags.get(intention.path)
        if kind == "generation_is":
            return Condition(kind, generation=self._shared.generations.get(intention.path, 0))
        if kind not in ("etag_is", "etag_is_not"):
            return Condition(kind)
        if etag is None and not intention.listed and self._draw.random() < MAKES_SHARE:
            return Condition("none" if operation == "delete" else "absent")
        return Condition(kind, etag or NO_ETAG)

    async def _copy_in_parts(self, intention: Intention) -> None:
        """Make a multipart upload with parts copied from an object. If its bytes are unknown, do a read instead."""
        shared = self._shared
        source, _ = self._source_of_copy(intention)
        etag = shared.etags.get(source, "")
        if etag not in shared.bodies:
            await self._read(self._get(intention), intention)
            return
        author, number, size_bytes = shared.bodies[etag]
        content = body(shared.seed, author, number, size_bytes)
        write = replace(
            self._new_write(intention),
            body=content,
            sha256=hashlib.sha256(content).hexdigest(),
            source=source,
            source_etag=etag,
            like=f"{author}/{number}",
        )
        await self._write(write, intention)

    async def _replay(self, intention: Intention) -> None:
        """Send a finished write again, as if its response was lost. The node must repeat the first response."""
        window = self._shared.window
        known = [write for write in self._finished if window.may_send_again(write.path, write.bound)]
        since_us = self._shared.recorder.clock.now_us() - 1e6 * self._shared.replay_s
        known = [write for write in known if write.begun_us >= since_us]
        if intention.listed:
            known = [write for write in known if write.op == intention.listed.again]
        if not known:
            await self._read(self._get(intention), intention)
            return
        write = self._draw.choice(known)
        window.hold(write.path, write.bound)
        outcome = await self._write(write, intention, is_replay=True)
        if outcome != "unknown":
            window.release(write.path, write.bound)

    async def _replay_late(self, intention: Intention) -> None:
        """Send a finished write again when nodes may have forgotten its id, and so may apply it a second time.

        If this retry's outcome is unknown, the write is never sent again. The retry could take effect at any time, even
        after a third attempt was recognized.
        """
        window = self._shared.window
        late = [each for each in self._finished if not window.may_send_again(each.path, each.bound)]
        late = [each for each in late if not window.is_full(each.path)]
        if intention.listed:
            late = [each for each in late if each.op == intention.listed.again]
        if not late:
            await self._read(self._get(intention), intention)
            return
        write = self._draw.choice(late)
        again = replace(
            write,
            op=self._count,
            write_id=f"s{self._shared.seed}-{self._name}-{self._count}",
            bound=window.begin(write.path),
            used_id=write.sent_id,
            like=write.like or f"{self._name}/{write.op}",
        )
        if await self._write(again, intention) == "unknown":
            self._finished = deque((each for each in self._finished if each.sent_id != write.sent_id), REPLAYS_KEPT)

    async def _write(self, write: Write, intention: Intention, *, is_replay: bool = False) -> Outcome:
        """Send a write with any permitted retries, record it once in the history, and return its outcome."""
        recorder = self._shared.recorder
        invoke_us = recorder.clock.now_us()
        sent = await self._send(write, intention)
        made_by = self._maker(sent)
        if not is_replay:
            self._remember(sent, made_by)
        return_us = recorder.clock.now_us() if sent.outcome != "unknown" else None
        recorder.record(sent.operation(self._name, self._count, made_by, invoke_us, return_us, self._shared.api))
        return sent.outcome

    async def _send(self, write: Write, intention: Intention) -> SentWrite:
        """Send a write, and again to other nodes while its outcome is in doubt and a retry is allowed."""
        window = self._shared.window
        in_doubt = False
        tried: list[str] = []
        while True:
            tried.append(self._choose_node(intention, len(tried)))
            write, result = await self._attempt(tried[-1], write)
            in_doubt = in_doubt or result is None or result.outcome == "unknown"
            is_over = result is not None and (result.outcome == "ok" or not in_doubt)
            if is_over or len(tried) > self._retries(intention) or (in_doubt and write.kind not in _SENT_AGAIN):
                break
            if write.is_late_retry or not window.may_send_again(write.path, write.bound):
                break
            window.hold(write.path, write.bound)
            self._shared.retries += 1
        is_known = result is not None and (not in_doubt or _is_last_word(write, result))
        return SentWrite(write, tuple(tried), result, is_known)

    def _maker(self, sent: SentWrite) -> str:
        """Return the id of the write that had this effect: an earlier write's, if the node took this for its retry."""
        write, result = sent.write, sent.known
        if result is None or result.outcome != "ok" or write.kind != "put":
            return write.write_id
        return self._made.setdefault((write.path, write.sent_id, result.generation), write.write_id)

    def _remember(self, sent: SentWrite, made_by: str) -> None:
        """Keep what later operations refer to: the path's state, and this write, its body and its version."""
        write, result, shared = sent.write, sent.known, self._shared
        self._note(write.path, sent.result, shows_current=write.version is None and write.kind != "tag")
        if sent.outcome != "unknown":
            shared.window.resolve(write.path)
        if result is None or result.outcome != "ok":
            return
        if write.kind == "put" and not write.parts and made_by == write.write_id:
            self._finished.append(write)
        if write.kind == "put" and result.etag is not None:
            author = _author_named(write.like) if write.like else (self._name, write.op)
            shared.bodies[result.etag] = (*author, len(write.body))
        if write.kind in MAKES_VERSION and result.version:
            shared.versions[write.path].append(Version(result.version, f"{self._name}/{self._count}"))

    async def _attempt(self, node: str, write: Write) -> tuple[Write, Result | None]:
        """Send the write once. The result is None if there was no response; NotSent is a definite failure.

        The write is returned with its preliminary requests' results, so that these are not sent again.
        """
        api, deadline_s = self._shared.api, self._shared.workload.deadline_s
        connection = self._connection(node)
        if not write.upload:
            try:
                prepared = await api.prepare(connection, write, deadline_s)
            except (NotSent, Lost):
                self._shun(node)
                return write, Result(outcome="failed", status=0)
            if isinstance(prepared, Result):
                return write, prepared
            write = prepared
        self._shared.recorder.write_begins(node)
        try:
            return write, await api.write(
                TaggedConnection(connection, request_id(self._name, self._count)), write, deadline_s
            )
        except NotSent:
            self._shun(node)
            return write, Result(outcome="failed", status=0)
        except Lost:
            self._shun(node)
            return write, None

    def _note(self, path: str, result: Result | None, *, shows_current: bool) -> None:
        if result is None:
            return
        if result.unexpected is not None:
            self._shared.note_unexpected(result.unexpected)
        if result.outcome == "ok" and result.generation is not None:
            self._shared.generations[path] = result.generation
        if result.outcome == "ok" and shows_current:
            if result.etag and not result.deleted:
                self._shared.etags[path] = result.etag
            else:
                self._shared.etags.pop(path, None)

    def _retries(self, intention: Intention) -> int:
        if intention.listed:
            return len(intention.listed.then)
        return 0 if intention.is_hot else self._shared.workload.retries

    def _choose_node(self, intention: Intention, attempt: int) -> str:
        if intention.listed:
            return (intention.listed.node, *intention.listed.then)[attempt]
        nodes = self._shared.cluster.nodes
        wanted = self._draw.choice(nodes) if intention.roams else self._home
        now_us = self._shared.recorder.clock.now_us()
        if self._shunned_until_us.get(wanted, 0) <= now_us:
            return wanted
        others = [node for node in nodes if self._shunned_until_us.get(node, 0) <= now_us]
        return self._draw.choice(others) if others else wanted

    def _shun(self, node: str) -> None:
        self._shunned_until_us[node] = self._shared.recorder.clock.now_us() + int(SHUN_S * 1e6)

    def _connection(self, node: str) -> Connection:
        if node not in self._connections:
            self._connections[node] = self._shared.cluster.connection(node)
        return self._connections[node]


_OF_OWN_VERSION: Final = ("delete_version", "tag_version")
"""Operations on a version of the path that they change."""
_SENT_AGAIN: Final = ("put", "copy", "mark", "delete")
"""Operations that take effect once, however often they are sent. Tagging reads and writes the tags each time."""


def _author_named(name: str) -> tuple[str, int]:
    """Split an operation's name, such as `c/1`, into its client and number."""
    client, _, number = name.partition("/")
    return client, int(number)


def _is_last_word(write: Write, result: Result) -> bool:
    """Return whether a response decides a write's outcome, although an earlier attempt may still be in flight.

    A node recognizes a write that it has applied, so a late attempt changes nothing. A node does not recognize a delete
    that found nothing to delete. A late attempt of such a delete may find something, unless it names a version, which
    never comes back.
    """
    if write.kind == "delete":
        is_gone = write.version is not None and write.version.id != NULL_VERSION
        return result.outcome == "ok" and (result.is_replay or is_gone)
    return result.outcome == "ok" and write.kind in MAKES_VERSION
