"""The rules that replicate a bucket to another cluster, and the replication state that versions carry."""

import hashlib
import re
from typing import Final, NamedTuple

import msgspec

from impl.base.model import STATE_START, Attributes, Version, attribute, with_attribute
from impl.services.rules.elements import Element, Rule, Status, Subject

STATUS: Final = STATE_START + "replication"
"""The name of the attribute with a version's x-amz-replication-status: PENDING, COMPLETED, FAILED or REPLICA."""
STAMP_HEADER: Final = "x-amberio-replica-of"
ORIGINAL_HEADER: Final = "x-amberio-original"
"""The request header, sent with `STAMP_HEADER`, that gives the version id and time which a replica must keep."""
LATEST_HEADER: Final = "x-amberio-latest-replica"
"""The header of a destination's 412 response that gives the stamp of its latest change from the same source."""
_STAMP_FORMAT: Final = re.compile(r"([!-~]{1,150}):([0-9]{1,20}):([0-9a-f]{1,32})")
_STAMP: Final = STATE_START + "replica-of"


class Switch(Element, frozen=True):
    """An option of a replication rule that is either "Enabled" or "Disabled"."""

    status: Status


ON: Final = Switch("Enabled")


class SourceSelectionCriteria(Element, frozen=True):
    """The options of a replication rule that select what is not replicated by default, such as SSE-KMS objects."""

    sse_kms_encrypted_objects: Switch | None = None
    replica_modifications: Switch | None = None


class EncryptionConfiguration(Element, frozen=True):
    """The KMS key with which the destination encrypts the replicas of SSE-KMS objects."""

    key_id: str = msgspec.field(name="ReplicaKmsKeyID")


class Destination(Element, frozen=True):
    """The destination of a replication rule: the bucket's ARN, its required owner, and how replicas are stored."""

    bucket: str
    account: str | None = None
    storage_class: str | None = None
    encryption_configuration: EncryptionConfiguration | None = None

    @property
    def name(self) -> str:
        """The name of the destination bucket, taken from its ARN."""
        return self.bucket.rpartition(":")[2]


class ReplicationRule(Rule, frozen=True, kw_only=True):
    """A replication rule: a filter, and the destination to which the selected versions are copied."""

    priority: int | None = None
    source_selection_criteria: SourceSelectionCriteria | None = None
    existing_object_replication: Switch | None = None
    destination: Destination
    delete_marker_replication: Switch | None = None

    @property
    def copies_markers(self) -> bool:
        """Whether the rule replicates delete markers. By default, only rules without a `Filter` element do."""
        return self.delete_marker_replication == ON or (self.filter is None and self.delete_marker_replication is None)

    def copies(self, encryption: str | None) -> bool:
        """Return whether the rule replicates versions with this encryption mode (None if they are not encrypted).

        SSE-KMS ("aws:kms") must be enabled in the rule. SSE-C ("customer") is never replicated, because the server does
        not have the client's key.
        """
        criteria = self.source_selection_criteria or SourceSelectionCriteria()
        return criteria.sse_kms_encrypted_objects == ON if encryption == "aws:kms" else encryption != "customer"


class ReplicationConfiguration(Element, frozen=True):
    """A bucket's replication rules.

    `role` has the form of a role's ARN, but names one of the operator's targets: another cluster and a key for it.
    """

    role: str
    rule: tuple[ReplicationRule, ...] = ()

    @property
    def target(self) -> str:
        """The name of the configured target that receives the replicas, which is the last part of the role's ARN."""
        return self.role.rpartition("/")[2]

    def rule_for(self, subject: Subject) -> ReplicationRule | None:
        """Return the enabled rule with the highest priority that selects a version, or None if no rule does."""
        selecting = (rule for rule in self.rule if rule.selects(subject))
        return max(selecting, key=lambda rule: rule.priority or 0, default=None)


def identity_of(version: Version) -> str:
    """Return a hash that identifies a version permanently, computed from its id, time and ETag.

    The id alone is not enough, because generations can repeat after a restore or a rebuild.
    """
    return hashlib.sha256(f"{version.id} {version.updated_at_ms} {version.etag}".encode()).hexdigest()[:32]


class Stamp(NamedTuple):
    """The label of a replicated change, by which the destination recognises duplicate and late changes.

    `source` identifies the source cluster and bucket, and `identity` is the result of `identity_of` for the source
    version. `position` orders the changes of a key. It is the generation that the change produced, unless the
    destination is already beyond that generation because the source was restored.
    """

    source: str
    position: int
    identity: str

    def __str__(self) -> str:
        return f"{self.source}:{self.position}:{self.identity}"

    @classmethod
    def of(cls, text: str) -> "Stamp | None":
        """Parse the text "SOURCE:POSITION:IDENTITY" that `str` produces, or return None if it is malformed."""
        found = _STAMP_FORMAT.fullmatch(text)
        return cls(found[1], int(found[2]), found[3]) if found else None

    def on(self, attributes: Attributes) -> Attributes:
        """Return the attributes with this stamp and the replication status "REPLICA" set."""
        return with_attribute(with_attribute(attributes, STATUS, "REPLICA"), _STAMP, str(self))

    def earlier_in(self, attributes: Attributes) -> "Stamp | None":
        """Return the stamp in a version's attributes if it has the same source as this one, otherwise None."""
        stamp = Stamp.of(attribute(attributes, _STAMP))
        return stamp if stamp and stamp.source == self.source else None

    def is_about(self, attributes: Attributes) -> bool:
        """Return whether the attributes belong to a replica of the source version that this change concerns."""
        stamp = Stamp.of(attribute(attributes, _STAMP))
        return stamp is not None and stamp.identity == self.identity
