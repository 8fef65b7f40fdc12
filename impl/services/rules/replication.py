"""Which versions of a bucket are copied to a bucket of another cluster, and what a version records of that."""

import hashlib
import re
from typing import Final, NamedTuple

import msgspec

from impl.base.model import STATE_START, Attributes, Version, attribute, with_attribute
from impl.services.rules.elements import Element, Rule, Status, Subject

STATUS: Final = STATE_START + "replication"
"""The attribute with a version's x-amz-replication-status: PENDING, COMPLETED, FAILED or REPLICA."""
STAMP_HEADER: Final = "x-amberio-replica-of"
ORIGINAL_HEADER: Final = "x-amberio-original"
"""Beside a stamp: the version id and the time that the replica is to keep."""
LATEST_HEADER: Final = "x-amberio-latest-replica"
"""In a destination's 412: the stamp of the last change that it has from the same source."""
_STAMP_FORMAT: Final = re.compile(r"([!-~]{1,150}):([0-9]{1,20}):([0-9a-f]{1,32})")
_STAMP: Final = STATE_START + "replica-of"


class Switch(Element, frozen=True):
    """An option of a rule."""

    status: Status


ON: Final = Switch("Enabled")


class SourceSelectionCriteria(Element, frozen=True):
    """Versions that are replicated only on request."""

    sse_kms_encrypted_objects: Switch | None = None
    replica_modifications: Switch | None = None


class EncryptionConfiguration(Element, frozen=True):
    """The destination's key for versions under SSE-KMS."""

    key_id: str = msgspec.field(name="ReplicaKmsKeyID")


class Destination(Element, frozen=True):
    """The ARN of the other bucket, the account that must own it, and how copies are stored there."""

    bucket: str
    account: str | None = None
    storage_class: str | None = None
    encryption_configuration: EncryptionConfiguration | None = None

    @property
    def name(self) -> str:
        """The other bucket's name."""
        return self.bucket.rpartition(":")[2]


class ReplicationRule(Rule, frozen=True, kw_only=True):
    """Where the versions that a filter selects are copied to."""

    priority: int | None = None
    source_selection_criteria: SourceSelectionCriteria | None = None
    existing_object_replication: Switch | None = None
    destination: Destination
    delete_marker_replication: Switch | None = None

    @property
    def copies_markers(self) -> bool:
        """Rules of the older form, without a filter, do by default."""
        return self.delete_marker_replication == ON or (self.filter is None and self.delete_marker_replication is None)

    def copies(self, encryption: str | None) -> bool:
        """Does it copy versions with this mode of encryption? Nobody can read one under a client's key."""
        criteria = self.source_selection_criteria or SourceSelectionCriteria()
        return criteria.sse_kms_encrypted_objects == ON if encryption == "aws:kms" else encryption != "customer"


class ReplicationConfiguration(Element, frozen=True):
    """A bucket's rules. The role is one of the operator's targets: another cluster, and a key for it."""

    role: str
    rule: tuple[ReplicationRule, ...] = ()

    @property
    def target(self) -> str:
        """The target's name, with which the role's ARN ends."""
        return self.role.rpartition("/")[2]

    def rule_for(self, subject: Subject) -> ReplicationRule | None:
        """Of the rules that select a version, the one with the highest priority."""
        selecting = (rule for rule in self.rule if rule.selects(subject))
        return max(selecting, key=lambda rule: rule.priority or 0, default=None)


def identity_of(version: Version) -> str:
    """Identifies a version forever. Its id does not: generations repeat after a restore or a rebuild."""
    return hashlib.sha256(f"{version.id} {version.updated_at_ms} {version.etag}".encode()).hexdigest()[:32]


class Stamp(NamedTuple):
    """A replicated change: the bucket of some cluster that it comes from, and the `identity_of` its version there.

    `position` orders the changes of a key. It is the generation that the change made, unless the destination is
    already beyond that because the source was restored.
    """

    source: str
    position: int
    identity: str

    def __str__(self) -> str:
        return f"{self.source}:{self.position}:{self.identity}"

    @classmethod
    def of(cls, text: str) -> "Stamp | None":
        """The stamp that is written like this, or None."""
        found = _STAMP_FORMAT.fullmatch(text)
        return cls(found[1], int(found[2]), found[3]) if found else None

    def on(self, attributes: Attributes) -> Attributes:
        """The attributes of the version that this change makes or amends."""
        return with_attribute(with_attribute(attributes, STATUS, "REPLICA"), _STAMP, str(self))

    def earlier_in(self, attributes: Attributes) -> "Stamp | None":
        """The stamp of the version with these attributes, if it comes from the same source."""
        stamp = Stamp.of(attribute(attributes, _STAMP))
        return stamp if stamp and stamp.source == self.source else None

    def is_about(self, attributes: Attributes) -> bool:
        """Are these the attributes of the replica of this change's version?"""
        stamp = Stamp.of(attribute(attributes, _STAMP))
        return stamp is not None and stamp.identity == self.identity
