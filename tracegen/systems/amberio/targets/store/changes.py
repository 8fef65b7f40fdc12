"""The ways in which a step can change a register. The store knows no rules, so these need not be the protocol's."""

import random
from typing import Final, Literal

from msgspec.structs import replace

from impl.model import NO_BALLOT, Applied, Ballot, PartRef, Quarantine, Register, Version, head_of, present, vacant

Kind = Literal["put", "version", "marker", "delete", "absent", "promise", "archive", "set aside", "forget", "refuse"]
KINDS: Final[dict[Kind, int]] = {
    **{"put": 6, "version": 3, "marker": 2, "delete": 3, "absent": 1},
    **{"promise": 2, "archive": 3, "set aside": 1, "forget": 4, "refuse": 2},
}
"""How often each is drawn."""
BODY_BYTES: Final = (0, 10, 10, 3000, 9000)
TYPE_BYTES: Final = (0,) * 20 + (5000, 9000)
"""Lists read long heads in other ways."""
OLDER_MAX: Final = 4


def changed(kind: Kind, found: Register, ballot: Ballot, rng: random.Random) -> Register | None:
    """The register after a step at this ballot; None if the step does not apply to it."""
    has_head = bool(found.accepted) and present(found.head) is not None
    match kind:
        case "put" | "version" | "marker" | "delete":
            return _written(kind, found, ballot, rng)
        case "absent" if not has_head:
            return Register(ballot, ballot, found.head)
        case "promise":
            return replace(found, promised=ballot)
        case "archive" if has_head:
            return replace(found, archived=found.generation, is_finalized=found.archived == found.generation)
        case "set aside" if has_head:
            return replace(found, quarantined=Quarantine("refused", ballot.round))
        case "forget" if found.is_tombstone:
            return Register(found.promised, NO_BALLOT, vacant(found.generation))
    return None


def _written(kind: Kind, found: Register, ballot: Ballot, rng: random.Random) -> Register:
    generation = 1 + (found.head.generation if found.head else 0)
    versions = found.head.versions[-OLDER_MAX:] if found.head and kind in ("version", "marker") else ()
    at_ms = ballot.round // 4  # so that some are equal
    etag, size_bytes = (f"etag-{ballot.round}", rng.choice(BODY_BYTES)) if kind in ("put", "version") else (None, 0)
    parts = (PartRef(rng.randbytes(32).hex(), size_bytes),) if etag and rng.random() < 0.3 else ()
    body = rng.randbytes(size_bytes) if etag and not parts else None
    if kind != "delete":
        older = tuple(replace(version, body=None) for version in versions)
        version_id = 0 if kind == "put" else generation
        content_type = "text/plain".ljust(rng.choice(TYPE_BYTES), "n")
        versions = (*older, Version(version_id, not etag, etag, size_bytes, content_type, at_ms, body, parts, ()))
    applied = Applied(f"w{ballot.round}", generation, etag, size_bytes, not etag)
    return Register(
        ballot, ballot, head_of(generation, versions, (applied,), at_ms), found.archived, found.is_finalized
    )
