"""Notes at an origin of the objects that an operator has chosen with `take-theirs`.

Such an object is admitted (Admit in Tiering.tla), but the register that says so is lost with the site. The object
itself is never rewritten, so it has no label either. The note lets a recovered site admit the object again.

A note names the object by its ETag and time, so that it does not apply to a later object of the other writer. It also
has the time of the choice, because a backup or a log can bring back the write that the operator has discarded. That
write must not replace the chosen object.
"""

from typing import Final

import structlog

from impl.base.errors import OriginError
from impl.base.model import Head
from impl.origin.bucket import records
from impl.origin.bucket.interface import OriginObject
from impl.origin.exclusive.tier import OriginTier
from impl.protocol.tiering import Seen

_OBJECT: Final = "amberio-taken"
_AT_MS: Final = "amberio-taken-at-ms"

log = structlog.get_logger(__name__)


async def note_taken(tier: OriginTier, path: str, about: OriginObject, at_ms: int) -> None:
    """Note that writes after the time `at_ms` may replace an object. Call this once the object is the path's head.

    An error of the origin is only logged. The choice has taken effect, and a missing note at worst causes a conflict.
    """
    if tier.origin.is_read_only or tier.mode_of(path) == "none":
        return
    metadata = {_OBJECT: f"{about.etag} {about.modified_at_ms}", _AT_MS: str(at_ms)}
    try:
        await tier.origin_bucket.put(_key_of(tier, path), b"", metadata=metadata)
    except OriginError as error:
        log.warning("a recovery would forget that the origin's object was taken", path=path, error=str(error))


async def was_taken_before(tier: OriginTier, path: str, seen: Seen, head: Head) -> bool:
    """Return whether an operator chose the object `seen` before `head` was written. Raises OriginError."""
    note = await tier.find_unexpected(_key_of(tier, path))
    if note is None or note.metadata.get(_OBJECT) != f"{seen.etag} {seen.modified_at_ms}":
        return False
    at_ms = note.metadata.get(_AT_MS, "")
    return at_ms.isdecimal() and float(at_ms) < head.updated_at_ms


def _key_of(tier: OriginTier, path: str) -> str:
    return f"{tier.folder('taken')}{records.folder_of(path)}object"
