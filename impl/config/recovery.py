"""The configuration sections for recovering from the loss of a whole site (docs/operate/recovery.md)."""

from typing import Annotated, Final

from impl.config.schema import Agreed, Range, Seconds, Section
from impl.config.tiers import OriginEncryption

IDS_PER_EPOCH: Final = 10**12
CLOCK_SKEW_MS_MAX: Final = 15 * 60 * 1000
"""The maximum difference between the clocks of a node and an origin, which refuses signatures beyond it."""


class RecoverySettings(Section, frozen=True):
    """The state that the cluster saves at its exclusive origins, so that `amberio recover` can rebuild a lost site."""

    enabled: Annotated[bool, Agreed()] = True
    """Whether the cluster keeps a checkpoint and a fence at its exclusive origins.

    The checkpoint is a copy of the cluster's own state, and the fence names the only site that may write to the origin.
    Without them, nothing stops two clusters from writing to the same origin.
    """
    lease_s: Seconds = 10.0
    """The time for which a node may write to an origin after reading that the fence still names its site.

    A recovery waits one and a half times this long for the former site to stop writing.
    """
    every_s: Seconds = 10.0
    """The interval at which the checkpoint is updated with the progress of write-back.

    Changes that could not be saved immediately are saved at the same interval.
    """
    volumes_every_s: Seconds = 60.0
    """The pause between checkpoints of block volumes, which bounds their lag behind an origin in write-back mode.

    In write-through mode, each durable write to a volume waits for a checkpoint.
    """
    verify_every_s: Seconds = 3600.0
    """The interval between the automatic dry runs with which the cluster verifies that a recovery would work."""


class SiteSettings(Section, frozen=True):
    """The record of the recovery that created this site. `amberio recover` writes this section; keep what it wrote."""

    epoch: Annotated[int, Range(0, 10**5), Agreed()] = 0
    """A number that is higher than that of every site which this one replaces, or 0 if it replaces none."""
    recovered_ms: Annotated[int, Range(0, 2**53)] = 0
    """The time at which the recovery began, in milliseconds since 1970."""
    signed_since_ms: Annotated[int, Range(0, 2**53)] = 0
    """The time before which encrypted objects, locks and ACLs at origins count without a signature, in ms since 1970.

    An upgraded or recovered site knows this time. Set it only if objects from before release 1.1 were copied to another
    origin, or if a new cluster must decrypt them. It never lowers the time that the site has recorded.
    """
    url: str = ""
    """The origin from which the site was recovered, as `s3://bucket/prefix/`.

    An empty value means the default origin, which the section `archive` defines.
    """
    endpoint: str | None = None
    """The endpoint URL of the origin from which the site was recovered, unless that origin is at AWS."""
    region: str = "us-east-1"
    """The region of the origin from which the site was recovered."""
    sse: OriginEncryption = "none"
    """The server-side encryption to request when writing to the origin from which the site was recovered."""
    sse_kms_key_id: str = ""
    """The origin's KMS key, if `sse` is `aws:kms` or `aws:kms:dsse`."""
    requester_pays: bool = False
    """Whether the origin from which the site was recovered is a Requester Pays bucket."""

    @property
    def id_base(self) -> int:
        """The offset that is added to this site's version ids, so that they exceed those of all earlier sites."""
        return self.epoch * IDS_PER_EPOCH

    def may_precede(self, origin_ms: int) -> bool:
        """Return whether a site that this one replaced may still have been running at a time on an origin's clock."""
        return self.epoch > 0 and origin_ms < self.recovered_ms + CLOCK_SKEW_MS_MAX
