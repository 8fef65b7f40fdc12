"""The changes that can be proposed for a register, with one type for each kind. Spec: Change of Heads.tla.

A `Write` makes the next generation of a path: `Put`, `Mark`, `Delete` or `Amend`. A `Read` proposes the head that it
finds again. The remaining kinds keep the generation, and alter only how a head is stored; clients cannot see them,
so Heads.tla and the traces treat them as reads. `change.py` applies all of them.
"""

from typing import ClassVar, Final

import msgspec

from impl.base.model import NULL_VERSION, Attributes, PartRef, Pending, VersionIndex
from impl.protocol.events import ConditionKind, Operation
from impl.protocol.origin_fields import NO_ORIGIN, OriginTerms
from impl.protocol.retention import NO_CLEARANCE, Clearance
from impl.protocol.versions import Load
from impl.protocol.write_ids import Attempt


class Condition(msgspec.Struct, frozen=True):
    """A precondition on the current version, or on the version that a delete or an amend names.

    absent: `If-None-Match: *`; exists: `If-Match: *`; etag_is / etag_is_not: one ETag, unquoted; generation_is: the
    expected generation (0: never written).
    """

    kind: ConditionKind = "none"
    etag: str | None = None
    generation: int = 0


NO_CONDITION = Condition()


class _Write(msgspec.Struct, frozen=True):
    """The fields that all writes have."""

    operation: ClassVar[Operation]
    """The name of the kind in Heads.tla and in traces."""

    write_id: str | None = None
    """Identifies the write. If the head remembers this id, the write returns its first outcome and changes nothing."""
    condition: Condition = NO_CONDITION
    updated_at_ms: int = 0
    attempt: Attempt | None = None
    """Set if a client may repeat the write (`write_ids.py`)."""
    clearance: Clearance = NO_CLEARANCE
    """The time and the rights with which the write is checked against an object lock."""
    load: Load | None = None
    """The older versions that the write needs, and that have moved out of the head (`versions.py`)."""
    is_flush: bool = False
    """True if the write only repeats in a version's register what its object has decided. No lock applies then."""
    id_base: int = 0
    """Added to the generation to make the id of a version. It is 0 unless the site has replaced a lost one."""
    terms: OriginTerms = NO_ORIGIN


class Restored(msgspec.Struct, frozen=True):
    """The id of the current version and the index of versions that an object had at a site that was lost."""

    version: int
    index: VersionIndex


class _NewVersion(_Write, frozen=True):
    """The fields of the writes that create a version."""

    attributes: Attributes = ()
    versioned: bool = False
    """If true, the write adds a version. Otherwise it replaces the null version."""
    restores: Restored | None = None


class Put(_NewVersion, frozen=True):
    """Writes an object. Either `body` has its bytes, or `parts` refers to parts that are already stored."""

    operation = "put"

    etag: str | None = None
    size_bytes: int = 0
    content_type: str = ""
    body: bytes | None = None
    parts: tuple[PartRef, ...] = ()


class Mark(_NewVersion, frozen=True):
    """Writes a delete marker: the object counts as deleted, and its older versions stay."""

    operation = "mark"


class Delete(_Write, frozen=True):
    """Removes one version. A head without versions is a tombstone."""

    operation = "delete"

    version: int = NULL_VERSION


class Amend(_Write, frozen=True):
    """Replaces the attributes of one version, such as its tags, and keeps its body."""

    operation = "amend"

    version: int = NULL_VERSION
    attributes: Attributes = ()


class Import(Put, frozen=True):
    """A put of an object that was found at an origin. Its body stays there (spec: Import of Lookup.tla)."""


class Rewrite(Put, frozen=True):
    """A put that stores the null version again unchanged. It removes nothing, so an object lock allows it."""


class Forget(Delete, frozen=True):
    """A delete that only evicts a register, and leaves the object at its origin (spec: Forget of Lookup.tla)."""


class Read(msgspec.Struct, frozen=True):
    """Proposes the head unchanged, which completes a write that only some replicas have accepted."""


class Recode(msgspec.Struct, frozen=True):
    """Puts `parts` in the place of the head's parts with the same bytes, for example stripes in place of copies."""

    parts: tuple[PartRef, ...]


class Release(msgspec.Struct, frozen=True):
    """Takes versions out of the head once they have their own registers (spec: Release of Versions.tla)."""

    flushed: tuple[Pending, ...]
    id_base: int = 0


class Admit(msgspec.Struct, frozen=True):
    """Lets shipments replace the origin's object with this ETag (spec: Admit of Tiering.tla).

    With a `generation`, it applies only to that generation. Without one, it applies to any head that is not an import.
    """

    etag: str
    generation: int | None = None


class Assign(msgspec.Struct, frozen=True):
    """Gives the head with this generation an origin, which queues the head for shipping."""

    origin: str
    generation: int


class Evict(msgspec.Struct, frozen=True):
    """Leaves the inline body or the deletion of this generation to the origin (spec: Evict of Tiering.tla)."""

    generation: int


Write = Put | Mark | Delete | Amend
Rearrangement = Read | Recode | Release | Admit | Assign | Evict
Change = Write | Rearrangement

READ: Final = Read()


def with_terms(change: Write, **fields: object) -> Write:
    """Return the same write with these fields of its `OriginTerms` replaced."""
    return msgspec.structs.replace(change, terms=msgspec.structs.replace(change.terms, **fields))
