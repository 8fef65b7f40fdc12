"""The part of a head that lists need, for the node and the APIs alike."""

import msgspec

from impl.model import NULL_VERSION, Attributes


class Summary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a list shows of an object: an encoded `Head`, of which the other fields are not decoded."""

    generation: int
    deleted: bool
    etag: str | None
    size_bytes: int
    content_type: msgspec.Raw
    updated_at_ms: int
    body: msgspec.Raw
    parts: msgspec.Raw
    recent: msgspec.Raw
    attributes: Attributes = ()
    version: int = NULL_VERSION

    @property
    def version_ids(self) -> tuple[int, ...]:
        """As of a head that was listed without its older versions."""
        return (self.version,)
