"""The trace events of fences, checkpoints and upgrades: the actions of Fence.tla, Checkpoint.tla and Upgrade.tla.

They are written only if all paths are traced. See events.py for the format.
"""

from typing import Annotated, ClassVar, Literal

import msgspec
from msgspec import Meta

LeaseAge = Annotated[int, Meta(description="since the request of the read that granted the last lease")]
Chunks = Annotated[tuple[tuple[int, str], ...], Meta(description="the number and the name of each chunk")]
Generations = Annotated[
    tuple[tuple[str, int], ...], Meta(description="the path and the saved generation of each bucket and of the canary")
]
DiskVersion = Annotated[int, Meta(description="the cluster version whose format the node's disks have")]


class Exchange(msgspec.Struct, frozen=True):
    """A request for the object `key`, which the checker looks up in the origin's log.

    `etag` is that of the object which was read or written, or null if there is none. `condition` is null for a read.
    For a write, it is the ETag that was replaced, or "*" if the object had to be absent.
    """

    id: str
    key: str
    etag: str | None
    condition: str | None


class Site(msgspec.Struct, frozen=True):
    """The identity of a site, which is the set of disks of one cluster. An empty `id` stands for no site."""

    id: str
    lineage: str
    epoch: int


class FenceContent(msgspec.Struct, frozen=True):
    """The content of a fence, the object at an exclusive origin that names the only site that may write there."""

    owner: Site
    state: Literal["missing", "taking", "held", "released"]
    lease_ms: int


class Process(msgspec.Struct, frozen=True):
    """A user of an origin's fence, which lasts at most until its node restarts.

    `disk` identifies the storage in which the process remembers that the fence has refused it.
    """

    id: str
    disk: str
    may_claim: bool


class SectionVersion(msgspec.Struct, frozen=True):
    """A version of one section of the cluster's checkpoint at an origin.

    `content` is a hash of the whole section. `digest` identifies the state of the registers from which it was made.
    """

    name: str
    number: int
    content: str
    digest: str


class _Event(msgspec.Struct, frozen=True, tag=True, tag_field="event", kw_only=True):
    is_durable: ClassVar[bool] = False
    cause: tuple[str, ...] = ()


class _OfFence(_Event, frozen=True):
    fence: Annotated[str, Meta(description="the key of the fence, or `recovery` for the steps of a recovery")]


class _OfProcess(_OfFence, frozen=True):
    process: Process


class ReadFence(_OfProcess, frozen=True):
    """A node has read an origin's fence in order to get a lease for writing to that origin."""

    site: Site
    found: FenceContent
    at_origin: Exchange


class WriteFence(_OfProcess, frozen=True):
    """A node has tried to overwrite an origin's fence, `waited_ms` after reading the fence.

    `at_origin` is null if the write failed.
    """

    new: FenceContent
    waited_ms: int
    at_origin: Exchange | None


class InspectFence(_OfProcess, frozen=True):
    """A node has read an origin's fence in order to learn whether it may accept writes from clients."""

    site: Site
    found: FenceContent
    at_origin: Exchange


class MissFence(_OfProcess, frozen=True):
    """A node could not inspect an origin's fence, because the origin was unreachable."""


class RememberRefusal(_OfProcess, frozen=True):
    """A node records on its disks that an origin's fence has refused it permission to write."""


class FailToRemember(_OfProcess, frozen=True):
    """A node could not record a fence's refusal, because the write to its disks failed or was cancelled."""


class AdmitWrite(_OfProcess, frozen=True):
    """A client's write has passed the check of the origin's fence.

    In write-back mode, there is no further check before the write is acknowledged.
    """


class SendWrite(_OfProcess, frozen=True):
    """A node sends a request that changes an exclusive origin."""

    age_ms: LeaseAge


class AcknowledgeWrite(_OfProcess, frozen=True):
    """A node is about to tell a client that the origin has its write."""

    age_ms: LeaseAge


class ReadCheckpoint(_OfProcess, frozen=True):
    """A recovery begins to read the checkpoint that it will restore."""

    epoch: int


class RestoreSite(_OfFence, frozen=True):
    """A node has restored the checkpoint's registers."""

    epoch: int


class OpenSite(_OfFence, frozen=True):
    """A node is about to record that the recovery is complete."""

    epoch: int


class ServeSite(_OfFence, frozen=True):
    """A node of a recovered site is about to serve clients for the first time."""

    epoch: int


class _OfOrigin(_Event, frozen=True):
    origin: Annotated[str, Meta(description="the id of an exclusive origin")]


class _OfCheckpoint(_OfOrigin, frozen=True):
    checkpoint: Annotated[str, Meta(description="a series of manifests at that origin")]


class _OfTables(_Event, frozen=True):
    checkpoint: Annotated[str, Meta(description="the name of the section with a bucket's tables")]


class ReadManifest(_OfCheckpoint, frozen=True):
    """A node has read the checkpoint's manifest. `is_rewound` is true if that origin has had a later one.

    `at_origin` is null if the response was damaged.
    """

    sequence: int
    sections: tuple[SectionVersion, ...]
    is_rewound: bool
    at_origin: Exchange | None


class TakeSection(_OfCheckpoint, frozen=True):
    """A node begins to read the registers for a new version of a checkpoint section.

    `base` is the section's previous version, which consists of `chunks`.
    """

    base: SectionVersion
    chunks: Chunks


class UploadSection(_OfCheckpoint, frozen=True):
    """A node has built a checkpoint section from `chunks`, and the origin has confirmed the chunks in `uploaded`."""

    section: SectionVersion
    chunks: Chunks
    uploaded: Chunks
    prefix: Annotated[str, Meta(description="the start of the keys of the section's chunks at the origin")]
    generations: Generations


class PublishManifest(_OfCheckpoint, frozen=True):
    """The origin has confirmed the write of a new manifest for the checkpoint.

    `changes` has the old and the new version of each section that differs.
    """

    sequence: int
    changes: tuple[tuple[SectionVersion, SectionVersion], ...]
    at_origin: Exchange


class NoteManifest(_OfCheckpoint, frozen=True):
    """A node is about to record in the cluster that the origin has held the checkpoint manifest `sequence`."""

    sequence: int
    settings: SectionVersion
    generations: Generations


class RelyOnSettings(_OfCheckpoint, frozen=True):
    """A node stops delaying the write-throughs that need this `generation` of a bucket or of the master keys.

    `saved` is the generation of `register` in the current checkpoint, according to the cluster's record.
    """

    register: str
    generation: int
    saved: int


class CollectChunks(_OfCheckpoint, frozen=True):
    """A node is about to delete the chunks in `garbage`, because a published checkpoint section needs only `chunks`."""

    section: SectionVersion
    chunks: Chunks
    garbage: Chunks


class LeaveOrigin(_OfOrigin, frozen=True):
    """A node is about to record in the cluster that the checkpoint is no longer saved at this origin."""


class VacateOrigin(_OfOrigin, frozen=True):
    """A node has made sure that an origin has no manifest of this site's checkpoint.

    `at_origin` is the write of a pointer in its place, or null if the node has left no pointer.
    """

    at_origin: Exchange | None


class AbandonOrigin(_OfOrigin, frozen=True):
    """A node leaves an outdated checkpoint for the operator to delete, because it cannot write to that origin."""


class ListSeries(_OfCheckpoint, frozen=True):
    """A node has listed the chunks at an origin, and has found at least one that belongs to this checkpoint."""


class DeleteSeries(_OfCheckpoint, frozen=True):
    """A node is about to delete the chunks of a checkpoint that was begun anew, or has moved to another origin."""


class DeferRemoval(_OfTables, frozen=True):
    """A node postpones shipping a deletion, because a table saved in the checkpoint may still refer to the object."""

    removal: str


class BeginSave(_OfTables, frozen=True):
    """A node begins to save the tables of a bucket in the checkpoint."""


class ScanTables(_OfTables, frozen=True):
    """A node has listed the registers of a bucket's tables. `digest` is "" if there are no tables to save."""

    digest: str


class EndSave(_OfTables, frozen=True):
    """A node has saved a bucket's tables, so the checkpoint has all their changes from before `BeginSave`."""


class ShipRemoval(_OfTables, frozen=True):
    """A deletion that has waited for the checkpoint may now be shipped."""

    removal: str


class _OfUpgrade(_Event, frozen=True):
    version: int


class FinalizeUpgrade(_OfUpgrade, frozen=True):
    """A node begins to finalize the upgrade to a cluster version.

    `capable` lists the members that have offered the version in their handshakes.
    """

    members: tuple[str, ...]
    capable: tuple[str, ...]


class RaiseFormat(_OfUpgrade, frozen=True):
    """A running node is about to give its disks the format of a later cluster version, which rules out a rollback."""


class ConfirmVersion(_OfUpgrade, frozen=True):
    """The node `peer` answers a request to prepare a cluster version."""

    peer: str
    disk_version: DiskVersion


class PrepareVersion(_OfUpgrade, frozen=True):
    """The node that finalizes an upgrade has received the confirmation that `peer` has prepared the version."""

    peer: str


class EnterVersion(_OfUpgrade, frozen=True):
    """The node that finalizes an upgrade decides to enter the version, because all members have prepared it."""

    members: tuple[str, ...]


class LearnVersion(_OfUpgrade, frozen=True):
    """A node hears from a peer that has entered a later cluster version."""


class UseVersion(_OfUpgrade, frozen=True):
    """A running node begins to write the formats of a later cluster version."""

    disk_version: DiskVersion


SiteEvent = (
    ReadFence
    | WriteFence
    | InspectFence
    | MissFence
    | RememberRefusal
    | FailToRemember
    | AdmitWrite
    | SendWrite
    | AcknowledgeWrite
    | ReadCheckpoint
    | RestoreSite
    | OpenSite
    | ServeSite
    | ReadManifest
    | TakeSection
    | UploadSection
    | PublishManifest
    | NoteManifest
    | RelyOnSettings
    | CollectChunks
    | LeaveOrigin
    | VacateOrigin
    | AbandonOrigin
    | ListSeries
    | DeleteSeries
    | DeferRemoval
    | BeginSave
    | ScanTables
    | EndSave
    | ShipRemoval
    | FinalizeUpgrade
    | RaiseFormat
    | ConfirmVersion
    | PrepareVersion
    | EnterVersion
    | LearnVersion
    | UseVersion
)
