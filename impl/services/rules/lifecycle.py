"""Lifecycle rules, and when they act on a version ("Lifecycle configuration elements", Amazon S3 User Guide).

The worker, `explain` and the header x-amz-expiration all ask one `Schedule`.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import Final, Literal, NamedTuple, get_args

from impl.base.model import NULL_VERSION, Version, attribute
from impl.services.rules.elements import DAY_MS, Element, Rule, Subject

StorageClass = Literal["STANDARD_IA", "INTELLIGENT_TIERING", "ONEZONE_IA", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE"]
"""The storage classes of a transition, in the order in which an object may pass through them.

In Amberio, every one of these classes means that the body is moved to the origin.
"""
STORAGE_CLASS: Final = "x-amz-storage-class"
TRANSITION_BYTES_MIN: Final = 128 * 1024
"""The minimum size of an object that is transitioned, unless the rule has its own filter by size."""

Action = Literal["expire", "delete_noncurrent", "delete_marker", "transition", "abort_upload"]


class Timed(Element, frozen=True):
    """The time of a lifecycle action: either a date, or a number of days after the version was written."""

    date: datetime | None = None
    days: int | None = None


class Expiration(Timed, frozen=True):
    """The lifecycle action that deletes the current version as DeleteObject does, or removes a lone delete marker."""

    expired_object_delete_marker: bool | None = None


class Transition(Timed, frozen=True, kw_only=True):
    """The lifecycle action that moves the body of the current version to the origin."""

    storage_class: StorageClass


class Noncurrent(Element, frozen=True):
    """The time of a lifecycle action on a noncurrent version: `noncurrent_days` after it was superseded.

    If `newer_noncurrent_versions` is set, that many of the newest noncurrent versions are exempt.
    """

    noncurrent_days: int
    newer_noncurrent_versions: int | None = None


class NoncurrentVersionExpiration(Noncurrent, frozen=True):
    """The lifecycle action that permanently deletes a noncurrent version."""


class NoncurrentVersionTransition(Noncurrent, frozen=True, kw_only=True):
    """The lifecycle action that moves the body of a noncurrent version to the origin."""

    storage_class: StorageClass


class AbortIncompleteMultipartUpload(Element, frozen=True):
    """The lifecycle action that aborts a multipart upload a number of days after it began."""

    days_after_initiation: int


class LifecycleRule(Rule, frozen=True, kw_only=True):
    """A lifecycle rule: a filter, and the actions for the versions and uploads that it selects."""

    transition: tuple[Transition, ...] = ()
    expiration: Expiration | None = None
    noncurrent_version_transition: tuple[NoncurrentVersionTransition, ...] = ()
    noncurrent_version_expiration: NoncurrentVersionExpiration | None = None
    abort_incomplete_multipart_upload: AbortIncompleteMultipartUpload | None = None

    @property
    def has_transitions(self) -> bool:
        """Whether the rule moves the bodies of current or noncurrent versions to the origin."""
        return bool(self.transition or self.noncurrent_version_transition)


class LifecycleConfiguration(Element, frozen=True):
    """A bucket's lifecycle rules."""

    rule: tuple[LifecycleRule, ...] = ()


class DueAction(NamedTuple):
    """A lifecycle action on one version or upload, and the time at which it is due. Steps sort by that time.

    `rule` is the id of the rule, and `why` is an explanation for people. `storage_class` is set only for a transition.
    """

    due_ms: int
    action: Action
    rule: str
    why: str
    version: int = NULL_VERSION
    storage_class: str = ""


class Place(NamedTuple):
    """The position of a version among the versions of its key.

    `newer` is the number of newer versions, and `superseded_ms` is the time at which the next of them was written. Both
    are 0 for the current version.
    """

    newer: int
    superseded_ms: int
    is_oldest: bool


class Schedule(NamedTuple):
    """The evaluator that computes which actions a bucket's lifecycle rules require, and when.

    `day_ms` is the length of a day in the rules.
    """

    rules: tuple[LifecycleRule, ...]
    day_ms: int = DAY_MS

    def due(self, key: str, version: Version, place: Place, now_ms: int) -> DueAction | None:
        """Return the lifecycle step that is due for a version at `now_ms`, or None if there is none.

        A deletion takes precedence over a transition. The step remains valid after the steps of older versions have
        been executed.
        """
        subject = Subject(key, version.size_bytes, version.attributes)
        if place.newer:
            step = min(self._of_noncurrent(subject, place), default=None)
        elif version.marker:
            step = min(self._of_lone_marker(subject, version), default=None) if place.is_oldest else None
        else:
            step = self.expiration(subject, version.updated_at_ms)
        if (step is None or step.due_ms > now_ms) and not version.marker:
            due = (each for each in self._transitions(subject, version, place) if each.due_ms <= now_ms)
            step = max(due, key=lambda each: _depth(each.storage_class), default=None)
        return step._replace(version=version.id) if step is not None and step.due_ms <= now_ms else None

    def expiration(self, subject: Subject, written_ms: int) -> DueAction | None:
        """Return the earliest expiration, past or future, of a current version, or None if no rule expires it."""
        steps = [
            self._timed("expire", rule, rule.expiration, written_ms)
            for rule in self._selecting(subject)
            if rule.expiration and (rule.expiration.days or rule.expiration.date)
        ]
        return min(steps, default=None)

    def abort(self, key: str, begun_ms: int) -> DueAction | None:
        """Return the earliest step, past or future, that aborts an upload, or None if no rule aborts it."""
        steps = [
            self._timed("abort_upload", rule, Timed(days=abort.days_after_initiation), begun_ms)
            for rule in self._selecting(Subject(key))
            if (abort := rule.abort_incomplete_multipart_upload)
        ]
        return min(steps, default=None)

    def _transitions(self, subject: Subject, version: Version, place: Place) -> Iterator[DueAction]:
        depth = _depth(attribute(version.attributes, STORAGE_CLASS))
        for rule in self._selecting(subject):
            if not rule.conditions.sizes and version.size_bytes < TRANSITION_BYTES_MIN:
                continue
            for wanted in rule.noncurrent_version_transition if place.newer else rule.transition:
                if isinstance(wanted, Noncurrent):
                    step = self._superseded("transition", rule, wanted, place)
                else:
                    step = self._timed("transition", rule, wanted, version.updated_at_ms)
                if step is not None and _depth(wanted.storage_class) > depth:
                    yield step._replace(storage_class=wanted.storage_class)

    def _of_noncurrent(self, subject: Subject, place: Place) -> Iterator[DueAction]:
        for rule in self._selecting(subject):
            wanted = rule.noncurrent_version_expiration
            if wanted is not None and (step := self._superseded("delete_noncurrent", rule, wanted, place)):
                yield step

    def _superseded(self, action: Action, rule: LifecycleRule, when: Noncurrent, place: Place) -> DueAction | None:
        if (newer_noncurrent := place.newer - 1) < (when.newer_noncurrent_versions or 0):
            return None
        why = f"noncurrent for over {when.noncurrent_days} d, with {newer_noncurrent} newer noncurrent"
        return DueAction(end_of_days(place.superseded_ms, when.noncurrent_days, self.day_ms), action, rule.id, why)

    def _of_lone_marker(self, subject: Subject, marker: Version) -> Iterator[DueAction]:
        for rule in self._selecting(subject):
            if rule.expiration and rule.expiration.expired_object_delete_marker:
                yield DueAction(marker.updated_at_ms, "delete_marker", rule.id, "no version is left below the marker")
            elif rule.expiration and rule.expiration.days:
                yield self._timed("delete_marker", rule, rule.expiration, marker.updated_at_ms)

    def _selecting(self, subject: Subject) -> Iterator[LifecycleRule]:
        return (rule for rule in self.rules if rule.selects(subject))

    def _timed(self, action: Action, rule: LifecycleRule, when: Timed, written_ms: int) -> DueAction:
        if when.date is not None:
            return DueAction(
                int(when.date.timestamp()) * 1000, action, rule.id, f"the rule's date is {when.date:%Y-%m-%d}"
            )
        return DueAction(
            end_of_days(written_ms, when.days or 0, self.day_ms), action, rule.id, f"older than {when.days} d"
        )


def end_of_days(start_ms: int, days: int, day_ms: int) -> int:
    """Return the time at which a period of `days` from `start_ms` ends: as in S3, at the following midnight UTC.

    For example, one day from noon on Monday ends at 00:00 on Wednesday. `day_ms` is the length of a day.
    """
    return (start_ms // day_ms + days + 1) * day_ms


def _depth(storage_class: str) -> int:
    classes = get_args(StorageClass)
    return classes.index(storage_class) if storage_class in classes else -1
