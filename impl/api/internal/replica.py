"""The internal API, under /internal/v1 (docs/reference/apis.md): this replica's own records, for nodes and tools.

Every request must prove knowledge of the cluster secret (`authentication.py`). Client keys give no access.
"""

import hashlib
import re
from typing import Final

import msgspec

from impl.api.http import arguments
from impl.api.http.arguments import is_number
from impl.api.http.exchange import Handler, Operation, Request, Response, json_response
from impl.api.http.routes import Route
from impl.api.internal.authentication import NodesOnly
from impl.base.errors import DigestMismatch, InvalidArgument, NeverWritten
from impl.base.model import Ballot, Head, Register, head_digest, present, slot_of
from impl.node.interface import HealerOperations, ReplicaOperations

PREFIX: Final = "/internal/v1"
PREFIXES_MAX: Final = 4096
PATHS_MAX: Final = 10_000
DIGEST: Final = re.compile(r"[0-9a-f]{64}")
HEX: Final = re.compile(r"[0-9a-f]{1,4}")


class HeadRecord(msgspec.Struct, frozen=True):
    """A replica's own record of a path.

    Each ballot is [round, node id], or null. `kind` is "meta" for a live head, "tombstone" for a deleted path, and null
    for a path that was never written.
    """

    path: str
    slot_id: int
    promised: Ballot | None
    accepted: Ballot | None
    kind: str | None
    generation: int
    digest: str | None


class PartStored(msgspec.Struct, frozen=True):
    sha256: str
    size_bytes: int
    reused: bool


class SlotletItem(msgspec.Struct, frozen=True):
    prefix: str
    digest: str
    objects: int


class SlotletsResponse(msgspec.Struct, frozen=True):
    slot_id: int
    prefix_len: int
    slotlets: list[SlotletItem]


class HeadsRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    prefixes: list[str]


class HeadBrief(msgspec.Struct, frozen=True):
    kind: str
    generation: int
    digest: str | None


class HeadsResponse(msgspec.Struct, frozen=True):
    slot_id: int
    heads: dict[str, HeadBrief]


class RepairRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    source_node_id: str
    paths: list[str] = []
    dry_run: bool = False


class RepairResponse(msgspec.Struct, frozen=True):
    """The result of repairing a slot from another replica, the source.

    `repaired_objects` counts the paths that were behind the source and have caught up, or would have in a dry run.
    `skipped_objects` counts the explicitly requested paths that were not behind.
    """

    slot_id: int
    repaired_objects: int
    skipped_objects: int
    errors: int


class InternalApi:
    """The internal operations that inspect and repair this node's own heads and parts."""

    def __init__(
        self, replica: ReplicaOperations, healer: HealerOperations, nodes_only: NodesOnly, total_slots: int
    ) -> None:
        self._replica = replica
        self._healer = healer
        self._nodes_only = nodes_only
        self._total_slots = total_slots

    def routes(self) -> tuple[Route, ...]:
        """Return the routes below `/internal/v1/slots`, all of which require the cluster secret."""
        slot = PREFIX + r"/slots/[^/]+"

        def route(name: str, method: str, handle: Handler) -> dict[str, Operation]:
            return {method: Operation(f"internal_{name}", self._nodes_only.guarded(handle))}

        parts = route("part_put", "PUT", self.put_part) | route("part_get", "GET", self.get_part)
        return (
            Route(slot + "/heads/.+", route("head", "GET", self.head)),
            Route(slot + "/parts/[^/]+", parts),
            Route(slot + "/heal/slotlets", route("slotlets", "GET", self.slotlets)),
            Route(slot + "/heal/heads", route("heads", "POST", self.heads)),
            Route(slot + "/heal/repair", route("repair", "POST", self.repair)),
        )

    async def head(self, request: Request) -> Response:
        """Respond with this replica's own record of a path, without asking other replicas.

        Raises:
            InvalidArgument: The path is not in the slot that the URL names.
            NeverWritten: This replica has no record of the path.
        """
        slot, rest = self._slot(request)
        path = arguments.raw_path(rest.removeprefix("heads/"))
        if slot_of(path, self._total_slots) != slot:
            belongs = slot_of(path, self._total_slots)
            raise InvalidArgument(f"{path!r} is not in slot {slot}; it is in slot {belongs}")
        register = await self._replica.register(slot, path)
        if not register.accepted and present(register.head) is None:
            raise NeverWritten(f"this replica has no record of {path!r}")
        return json_response(200, _record(path, slot, register))

    async def put_part(self, request: Request) -> Response:
        """Store the request's body as a part on this node. Respond with 201, or with 200 if the part existed.

        Raises:
            DigestMismatch: The body does not have the SHA-256 that the URL names.
        """
        slot, rest = self._slot(request)
        digest = _digest(rest)
        assert isinstance(request.body, bytes)
        if hashlib.sha256(request.body).hexdigest() != digest:
            raise DigestMismatch(f"the body's SHA-256 is not {digest}; the part was not stored")
        reused = await self._replica.put_part(slot, digest, [request.body])
        return json_response(200 if reused else 201, PartStored(digest, len(request.body), reused))

    async def get_part(self, request: Request) -> Response:
        """Respond with the bytes of a part, checked against its digest. Raise NeverWritten if this node lacks it."""
        slot, rest = self._slot(request)
        digest = _digest(rest)
        part = await self._replica.get_part(slot, digest)
        if part is None:
            raise NeverWritten(f"this replica has no part {digest} in slot {slot}")
        return Response(200, (("Content-Type", "application/octet-stream"),), part, len(part))

    async def slotlets(self, request: Request) -> Response:
        """Respond with a digest for each group of a slot's heads whose path hashes share a prefix.

        The query argument `prefix_len` gives the number of hex digits, from 1 to 4. Two replicas need not compare the
        heads of a group whose digests are equal.
        """
        slot, _ = self._slot(request)
        text = arguments.query_arguments(request.query).get("prefix_len", "2")
        if text not in ("1", "2", "3", "4"):
            raise InvalidArgument(f"prefix_len is {text[:80]!r}; use 1 to 4")
        found = await self._replica.slotlets(slot, int(text))
        items = [SlotletItem(slotlet.prefix, slotlet.digest, slotlet.objects) for slotlet in found]
        return json_response(200, SlotletsResponse(slot, int(text), items))

    async def heads(self, request: Request) -> Response:
        """Respond with a summary of each head in a slot whose path hash has one of the prefixes in the JSON body."""
        slot, _ = self._slot(request)
        assert isinstance(request.body, bytes)
        message = arguments.json_body(request.body, HeadsRequest)
        wrong = [prefix for prefix in message.prefixes if not HEX.fullmatch(prefix)]
        if wrong or len(message.prefixes) > PREFIXES_MAX:
            raise InvalidArgument(f"give up to {PREFIXES_MAX} prefixes, each 1 to 4 lower-case hex digits: {wrong[:3]}")
        found = await self._replica.heads(slot, message.prefixes)
        heads = {path: HeadBrief(_kind(head), head.generation, head_digest(head)) for path, head in found}
        return json_response(200, HeadsResponse(slot, heads))

    async def repair(self, request: Request) -> Response:
        """Copy the heads of a slot that this replica has missed from another node, and respond with the counts.

        The body is a `RepairRequest`. If its `paths` is empty, the whole slot is repaired.
        """
        slot, _ = self._slot(request)
        assert isinstance(request.body, bytes)
        message = arguments.json_body(request.body, RepairRequest)
        if len(message.paths) > PATHS_MAX:
            raise InvalidArgument(f"{len(message.paths)} paths are too many; give at most {PATHS_MAX}, or none for all")
        elsewhere = [path for path in message.paths if slot_of(path, self._total_slots) != slot]
        if elsewhere:
            raise InvalidArgument(
                f"{elsewhere[0]!r} is not in slot {slot}; it is in slot {slot_of(elsewhere[0], self._total_slots)}"
            )
        found = await self._healer.repair(message.source_node_id, slot, message.paths, message.dry_run)
        repaired = found.behind if message.dry_run else found.healed
        skipped = max(0, len(message.paths) - found.behind)
        return json_response(200, RepairResponse(slot, repaired, skipped, found.errors))

    def _slot(self, request: Request) -> tuple[int, str]:
        """Return the slot number in the URL and the rest of the path. Raise InvalidArgument for a bad number."""
        text, _, rest = request.path.removeprefix(f"{PREFIX}/slots/").partition("/")
        if not is_number(text, 0, self._total_slots - 1):
            raise InvalidArgument(f"the slot is {text[:80]!r}; use 0 to {self._total_slots - 1}")
        return int(text), rest


def _digest(rest: str) -> str:
    digest = rest.removeprefix("parts/")
    if not DIGEST.fullmatch(digest):
        raise InvalidArgument(f"{digest[:80]!r} does not name a part; use its SHA-256 as 64 lower-case hex digits")
    return digest


def _record(path: str, slot: int, register: Register) -> HeadRecord:
    head = present(register.head)
    return HeadRecord(
        path=path,
        slot_id=slot,
        promised=register.promised or None,
        accepted=register.accepted or None,
        kind=_kind(head) if head else None,
        generation=register.generation,
        digest=head_digest(head) if head else None,
    )


def _kind(head: Head) -> str:
    return "tombstone" if head.deleted else "meta"
