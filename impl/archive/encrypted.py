"""An encrypted object in the archive: its ciphertext, followed by its envelope.

So the archive and the master keys are all that a new cluster needs. The envelope is not in the metadata, because that
of an upload with many parts would not fit; the metadata only says where it begins.
"""

import re
from typing import Final

import msgspec

from impl.archive.interface import Archive, Archived
from impl.model import ARCHIVED_ETAG, ENVELOPE, STORED_BYTES, Attributes, Head

LABEL: Final = "amberio-encrypted"
"""The name of the metadata with the sizes of the plaintext and the ciphertext, and the etag that clients see."""
ENVELOPE_BYTES_MAX: Final = 512 * 1024
_LABEL: Final = re.compile(r"(?P<size>[0-9]{1,18}) (?P<stored>[0-9]{1,18}) (?P<etag>[0-9a-f-]{1,64})")


class Imported(msgspec.Struct, frozen=True):
    """An archived object as clients will see it, and the attributes that are needed to decrypt it."""

    etag: str
    size_bytes: int
    attributes: Attributes = ()


def trailer(head: Head) -> bytes:
    """What follows the body in the archive; nothing if it is not encrypted."""
    return dict(head.attributes).get(ENVELOPE, "").encode()


def metadata(head: Head) -> dict[str, str]:
    """The metadata that marks an object as encrypted, if it is."""
    return {LABEL: f"{head.size_bytes} {head.stored_bytes} {head.etag}"} if trailer(head) else {}


async def imported(archive: Archive, key: str, about: Archived) -> Imported:
    """Describe an object, encrypted or not, for its import. Raises what the archive does.

    One with a damaged label gets an empty envelope: reading it then fails, instead of returning ciphertext.
    """
    if LABEL not in about.metadata:
        return Imported(about.etag, about.size_bytes)
    label = _LABEL.fullmatch(about.metadata[LABEL])
    if label is None or not 0 < about.size_bytes - int(label["stored"]) <= ENVELOPE_BYTES_MAX:
        return Imported(about.etag, about.size_bytes, ((ENVELOPE, ""),))
    fetched = await archive.get(key, int(label["stored"]), about.size_bytes, if_match=about.etag)
    envelope = b"".join([chunk async for chunk in fetched.chunks]).decode(errors="replace")
    attributes = ((ENVELOPE, envelope), (STORED_BYTES, label["stored"]), (ARCHIVED_ETAG, about.etag))
    return Imported(label["etag"], int(label["size"]), attributes)
