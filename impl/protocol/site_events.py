"""The trace events of fences, checkpoints and upgrades: the actions of Fence.tla, Checkpoint.tla and Upgrade.tla.

They are written only if all paths are traced. See events.py for the format.
"""

from typing import Annotated, ClassVar, Literal

import msgspec
from msgspec import Meta

LeaseAge = Annotated[int, Meta(description="since the request of the read that granted the last lease")]
Chunks = Annotated[tuple[tuple[int, str], ...], Meta(description="the number and the name of each chunk")]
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
    """The identity of a site. An empty `id` stands for no site."""

    id: str
    lineage: str
    epoch: int


class FenceContent(msgspec.Struct, frozen=True):
    """The content of a fence."""

    owner: Site
    state: Literal["missing", "taking", "held", "released"]
    lease_ms: int


class Process(msgspec.Struct, frozen=True):
    """One user of a fence, which ends with its incarnation. `disk` names the place where it remembers a refusal."""

    id: str
    disk: str
    may_claim: bool


class SectionVersion(msgspec.Struct, frozen=True):
    """One version of a section of the checkpoint. `content` is a digest."""

    name: str
    number: int
    content: str


class _Event(msgspec.Struct, frozen=True, tag=True, tag_field="event", kw_only=True):
    is_durable: ClassVar[bool] = False
    cause: tuple[str, ...] = ()


class _OfFence(_Event, frozen=True):
    fence: Annotated[str, Meta(description="the key of the fence, or `recovery` for the steps of a recovery")]


class _OfProcess(_OfFence, frozen=True):
    process: Process


class ReadFence(_OfProcess, frozen=True):
    """A node has read the fence in order to get a lease."""

    site: Site
    found: FenceContent
    at_origin: Exchange


class WriteFence(_OfProcess, frozen=True):
    """A node has tried to replace the fence, `waited_ms` after it had read it. `at_origin` is null if that failed."""

    new: FenceContent
    waited_ms: int
    at_origin: Exchange | None


class InspectFence(_OfProcess, frozen=True):
    """A node has read the fence in order to know whether it may admit writes."""

    site: Site
    found: FenceContent
    at_origin: Exchange


class MissFence(_OfProcess, frozen=True):
    """An inspection of the fence has found the origin unreachable."""


class RememberRefusal(_OfProcess, frozen=True):
    """A node's disks record that the fence has refused it."""


class AdmitWrite(_OfProcess, frozen=True):
    """A client's write has passed the fence. With write-back, nothing else is checked before it is acknowledged."""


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


class _OfCheckpoint(_Event, frozen=True):
    checkpoint: Annotated[str, Meta(description="a series of manifests, or the section for which deletions wait")]


class ReadManifest(_OfCheckpoint, frozen=True):
    """A node has read the checkpoint's manifest. `is_rewound` is true if the cluster has recorded a later one.

    `at_origin` is null if the response was damaged.
    """

    sequence: int
    sections: tuple[SectionVersion, ...]
    is_rewound: bool
    at_origin: Exchange | None


class TakeSection(_OfCheckpoint, frozen=True):
    """A node begins to read the registers for the successor of the section `base`, which names `chunks`."""

    base: SectionVersion
    chunks: Chunks


class UploadSection(_OfCheckpoint, frozen=True):
    """A node has built a section that names `chunks`. The origin has confirmed those that are `uploaded`."""

    section: SectionVersion
    chunks: Chunks
    uploaded: Chunks


class PublishManifest(_OfCheckpoint, frozen=True):
    """The origin has confirmed a manifest. `changes` has the old and the new version of each section that differs."""

    sequence: int
    changes: tuple[tuple[SectionVersion, SectionVersion], ...]
    at_origin: Exchange


class NoteManifest(_OfCheckpoint, frozen=True):
    """A node is about to record in the cluster that the origin has had a manifest."""

    sequence: int


class CollectChunks(_OfCheckpoint, frozen=True):
    """A node is about to delete the `garbage` of a published section, which names `chunks`."""

    section: SectionVersion
    chunks: Chunks
    garbage: Chunks


class DeferRemoval(_OfCheckpoint, frozen=True):
    """The shipment of a deletion begins to wait, because a saved table may name the object."""

    removal: str


class BeginSave(_OfCheckpoint, frozen=True):
    """A node begins to save the tables of a bucket."""


class EndSave(_OfCheckpoint, frozen=True):
    """The checkpoint has all changes of these tables from before BeginSave."""


class ShipRemoval(_OfCheckpoint, frozen=True):
    """A deletion that has waited for the checkpoint may now be shipped."""

    removal: str


class _OfUpgrade(_Event, frozen=True):
    version: int


class FinalizeUpgrade(_OfUpgrade, frozen=True):
    """A node begins to finalize a cluster version. The handshakes of the `capable` members have offered it."""

    members: tuple[str, ...]
    capable: tuple[str, ...]


class ConfirmVersion(_OfUpgrade, frozen=True):
    """The node `peer` answers a request to prepare a cluster version."""

    peer: str
    disk_version: DiskVersion


class PrepareVersion(_OfUpgrade, frozen=True):
    """A node that finalizes has received this answer."""

    peer: str


class EnterVersion(_OfUpgrade, frozen=True):
    """A node that finalizes decides that all members have prepared the version."""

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
    | CollectChunks
    | DeferRemoval
    | BeginSave
    | EndSave
    | ShipRemoval
    | FinalizeUpgrade
    | ConfirmVersion
    | PrepareVersion
    | EnterVersion
    | LearnVersion
    | UseVersion
)
