"""The sections for the loss of the whole site (docs/operate/recovery.md)."""

from typing import Annotated, Final

from impl.config.schema import Agreed, Range, Seconds, Section
from impl.config.tiers import OriginEncryption

IDS_PER_EPOCH: Final = 10**12
CLOCK_SKEW_MS_MAX: Final = 15 * 60 * 1000
"""Beyond this, an origin refuses signatures."""


class RecoverySettings(Section, frozen=True):
    """What the cluster keeps at its exclusive origins, so that `amberio recover` can replace it."""

    enabled: Annotated[bool, Agreed()] = True
    """Keep a checkpoint and a fence there. Without them, nothing stops two clusters from writing to one origin."""
    lease_s: Seconds = 10.0
    """For how long a node trusts a read of a fence that this site sets. A recovery waits one and a half times that."""
    every_s: Seconds = 10.0
    """How often the checkpoint gets the progress of write-back, and changes that could not be saved at once."""
    volumes_every_s: Seconds = 60.0
    """The pause between checkpoints of the volumes. What was flushed since the last one would be lost with the site."""
    verify_every_s: Seconds = 3600.0
    """The interval between the cluster's own dry runs of a recovery."""


class SiteSettings(Section, frozen=True):
    """Where a recovered site comes from. `amberio recover` writes this section; keep it, and do not edit it."""

    epoch: Annotated[int, Range(0, 10**5), Agreed()] = 0
    """Higher than that of each site which this one replaces; 0 if there was none."""
    recovered_ms: Annotated[int, Range(0, 2**53)] = 0
    """When the recovery began, in milliseconds since 1970."""
    url: str = ""
    """The origin with the checkpoint, as `s3://bucket/prefix/`; empty for the section `archive`."""
    endpoint: str | None = None
    """The URL of its store, unless that is AWS."""
    region: str = "us-east-1"
    """Its region."""
    sse: OriginEncryption = "none"
    """The encryption that writes ask that origin for."""
    sse_kms_key_id: str = ""
    """The KMS key of that encryption."""
    requester_pays: bool = False
    """Whether that origin is a Requester Pays bucket."""

    @property
    def id_base(self) -> int:
        """Above the id of each version that an earlier site has made."""
        return self.epoch * IDS_PER_EPOCH

    def may_precede(self, origin_ms: int) -> bool:
        """May an earlier site have been running at this time, by an origin's clock?"""
        return self.epoch > 0 and origin_ms < self.recovered_ms + CLOCK_SKEW_MS_MAX
