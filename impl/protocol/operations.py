"""The changes that can be proposed for a register, with one type for each kind. Spec: Change of Heads.tla.

A `Write` makes the next generation of a path: `Put`, `Mark`, `Delete` or `Amend`. A `Read` proposes the head that it
finds again. The remaining kinds keep the generation, and alter only how a head is stored; clients cannot see them,
so Heads.tla and the traces treat them as reads. `change.py` applies all of them.
"""

from typing import ClassVar, Final

import msgspec

from impl.base.model import NULL_VERSION, Attributes, Head, PartRef, Pending, VersionIndex
from impl.protocol.events import ConditionKind, Operation
from impl.protocol.origin_fields import NO_ORIGIN, OriginTerms
from impl.protocol.retention import NO_CLEARANCE, Clearance
from impl.protocol.versions import Load
from impl.protocol.write_ids import Attempt


class Condition(msgspec.Struct, frozen=True):
    """A write's precondition on the current version, or on the version that a delete or an amend names.

    `kind` is one of:

    - "none": the write is unconditional.
    - "absent": there must be no object (`If-None-Match: *`).
    - "exists": there must be an object (`If-Match: *`).
    - "etag_is" or "etag_is_not": the object must have, or must not have, the unquoted `etag`.
    - "generation_is": the head must have `generation`, where 0 means that the path was never written.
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
    """The idempotency key. If the head remembers this id, the write returns its first outcome and changes nothing."""
    condition: Condition = NO_CONDITION
    updated_at_ms: int = 0
    attempt: Attempt | None = None
    """The details of this delivery if a client may retry the write, otherwise None (`write_ids.py`)."""
    clearance: Clearance = NO_CLEARANCE
    """The time and the rights with which the write is checked against an object lock."""
    load: Load | None = None
    """The older versions that the write needs, and that have moved out of the head (`versions.py`)."""
    is_flush: bool = False
    """Whether the write only copies a change of an object's head to a version register, bypassing object locks."""
    id_base: int = 0
    """The offset added to the generation to form a version id. It is 0 unless the site has replaced a lost one."""
    terms: OriginTerms = NO_ORIGIN


class Restored(msgspec.Struct, frozen=True):
    """The id of the current version and the index of versions that an object had at a site that was lost."""

    version: int
    index: VersionIndex


class _NewVersion(_Write, frozen=True):
    """The fields of the writes that create a version."""

    attributes: Attributes = ()
    versioned: bool = False
    """Whether the write adds a new version instead of replacing the null version."""
    restores: Restored | None = None


class Put(_NewVersion, frozen=True):
    """A write that stores an object.

    Either `body` has its bytes, or `parts` refers to parts that are already stored.
    """

    operation = "put"

    etag: str | None = None
    size_bytes: int = 0
    content_type: str = ""
    body: bytes | None = None
    parts: tuple[PartRef, ...] = ()


class Mark(_NewVersion, frozen=True):
    """A write that creates a delete marker, so that the object counts as deleted but keeps its older versions."""

    operation = "mark"


class Delete(_Write, frozen=True):
    """A write that permanently removes one version. Removing the last version leaves a tombstone."""

    operation = "delete"

    version: int = NULL_VERSION


class Amend(_Write, frozen=True):
    """A write that replaces the attributes of one version, such as its tags, and keeps its body."""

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
    """A change that proposes the head unaltered, which completes a write that only some replicas have accepted."""


class Recode(msgspec.Struct, frozen=True):
    """A change that replaces a head's references to parts with those in `parts` that have the same digests.

    For example, it switches a body from replicated parts to erasure-coded stripes. The generation stays the same.
    """

    parts: tuple[PartRef, ...]


class Release(msgspec.Struct, frozen=True):
    """A change that removes versions from a head once their own registers are up to date.

    `flushed` lists the pending entries that have been written to those registers. Spec: Release of Versions.tla.
    """

    flushed: tuple[Pending, ...]
    id_base: int = 0


class Admit(msgspec.Struct, frozen=True):
    """A change that allows shipments to replace the origin's object with this ETag (spec: Admit of Tiering.tla).

    The change applies only to the head with `generation` or, if that is None, to any head that was not imported. If
    `precedes` is not 0, the object is an earlier version, so the put with that generation turns out to be an overwrite.
    """

    etag: str
    generation: int | None = None
    precedes: int = 0


class Assign(msgspec.Struct, frozen=True):
    """A change that gives a head an origin, and so queues it for shipping, if the head still has `generation`."""

    origin: str
    generation: int
    is_write_back: bool = False


class Seal(msgspec.Struct, frozen=True):
    """A change after which the current head is kept and shipped even if it is replaced. Spec: Seal of Order.tla."""


class ReleaseKept(msgspec.Struct, frozen=True):
    """A change that removes the first kept head if it has `generation`. Spec: Release of Order.tla.

    `successor` comes from that head's own register, if the head is spilled.
    """

    generation: int
    successor: Head | None = None


class DropKept(msgspec.Struct, frozen=True):
    """An operator's change that gives up all kept heads, if the head still has `generation`."""

    generation: int


class Spill(msgspec.Struct, frozen=True):
    """A change that removes the kept head with `generation` from a long chain, once it has its own register."""

    generation: int


class Evict(msgspec.Struct, frozen=True):
    """A change that drops a shipped inline body or deletion from the head, leaving the origin to provide it.

    The change applies only if the head still has `generation`. Spec: Evict of Tiering.tla.
    """

    generation: int


Write = Put | Mark | Delete | Amend
Rearrangement = Read | Recode | Release | Admit | Assign | Evict | Seal | ReleaseKept | DropKept | Spill
Change = Write | Rearrangement

READ: Final = Read()


def with_terms(change: Write, **fields: object) -> Write:
    """Return the same write with these fields of its `OriginTerms` replaced."""
    return msgspec.structs.replace(change, terms=msgspec.structs.replace(change.terms, **fields))


def with_queueing(change: Write, **fields: object) -> Write:
    """Return the same write with these fields of its `Queueing` replaced."""
    return with_terms(change, queueing=msgspec.structs.replace(change.terms.queueing, **fields))
