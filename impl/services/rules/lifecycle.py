"""Lifecycle rules, and when they act on a version ("Lifecycle configuration elements", Amazon S3 User Guide).

The worker, `explain` and the header x-amz-expiration all ask one `Schedule`.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import Final, Literal, NamedTuple, get_args

from impl.base.model import NULL_VERSION, Version, attribute
from impl.services.rules.elements import DAY_MS, Element, Rule, Subject

StorageClass = Literal["STANDARD_IA", "INTELLIGENT_TIERING", "ONEZONE_IA", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE"]
"""In the order in which an object may pass through them. Here, each stands for the origin."""
STORAGE_CLASS: Final = "x-amz-storage-class"
TRANSITION_BYTES_MIN: Final = 128 * 1024
"""Smaller objects are not transitioned, unless the rule has a filter by size."""

Action = Literal["expire", "delete_noncurrent", "delete_marker", "transition", "abort_upload"]


class Timed(Element, frozen=True):
    """An action that is due at a date, or some days after a version was written."""

    date: datetime | None = None
    days: int | None = None


class Expiration(Timed, frozen=True):
    """Deletes the current version as DeleteObject does, or a delete marker that hides nothing."""

    expired_object_delete_marker: bool | None = None


class Transition(Timed, frozen=True, kw_only=True):
    """Moves the body of the current version to the origin."""

    storage_class: StorageClass


class Noncurrent(Element, frozen=True):
    """An action that is due some days after a version was superseded, unless that is among the newest such ones."""

    noncurrent_days: int
    newer_noncurrent_versions: int | None = None


class NoncurrentVersionExpiration(Noncurrent, frozen=True):
    """Deletes the version."""


class NoncurrentVersionTransition(Noncurrent, frozen=True, kw_only=True):
    """Moves its body to the origin."""

    storage_class: StorageClass


class AbortIncompleteMultipartUpload(Element, frozen=True):
    """Aborts an upload some days after it began."""

    days_after_initiation: int


class LifecycleRule(Rule, frozen=True, kw_only=True):
    """What happens to the versions that a filter selects."""

    transition: tuple[Transition, ...] = ()
    expiration: Expiration | None = None
    noncurrent_version_transition: tuple[NoncurrentVersionTransition, ...] = ()
    noncurrent_version_expiration: NoncurrentVersionExpiration | None = None
    abort_incomplete_multipart_upload: AbortIncompleteMultipartUpload | None = None

    @property
    def has_transitions(self) -> bool:
        """Does it move current or noncurrent versions to the origin?"""
        return bool(self.transition or self.noncurrent_version_transition)


class LifecycleConfiguration(Element, frozen=True):
    """A bucket's lifecycle rules."""

    rule: tuple[LifecycleRule, ...] = ()


class Step(NamedTuple):
    """What the rule with this id does to a version, and when. Steps sort by time."""

    due_ms: int
    action: Action
    rule: str
    why: str
    version: int = NULL_VERSION
    storage_class: str = ""


class Place(NamedTuple):
    """A version among those of its key: how many are newer, and when the next one was written."""

    newer: int
    superseded_ms: int
    is_oldest: bool


class Schedule(NamedTuple):
    """The meaning of some rules, with days of this length."""

    rules: tuple[LifecycleRule, ...]
    day_ms: int = DAY_MS

    def due(self, key: str, version: Version, place: Place, now_ms: int) -> Step | None:
        """The step that is due for a version. A deletion takes precedence over a transition.

        It stays right when those of older versions are taken.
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

    def expiration(self, subject: Subject, written_ms: int) -> Step | None:
        """When a current version expires: by the earliest of its rules."""
        steps = [
            self._timed("expire", rule, rule.expiration, written_ms)
            for rule in self._selecting(subject)
            if rule.expiration and (rule.expiration.days or rule.expiration.date)
        ]
        return min(steps, default=None)

    def abort(self, key: str, begun_ms: int) -> Step | None:
        """When an unfinished upload is aborted."""
        steps = [
            self._timed("abort_upload", rule, Timed(days=abort.days_after_initiation), begun_ms)
            for rule in self._selecting(Subject(key))
            if (abort := rule.abort_incomplete_multipart_upload)
        ]
        return min(steps, default=None)

    def _transitions(self, subject: Subject, version: Version, place: Place) -> Iterator[Step]:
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

    def _of_noncurrent(self, subject: Subject, place: Place) -> Iterator[Step]:
        for rule in self._selecting(subject):
            wanted = rule.noncurrent_version_expiration
            if wanted is not None and (step := self._superseded("delete_noncurrent", rule, wanted, place)):
                yield step

    def _superseded(self, action: Action, rule: LifecycleRule, when: Noncurrent, place: Place) -> Step | None:
        if (newer_noncurrent := place.newer - 1) < (when.newer_noncurrent_versions or 0):
            return None
        why = f"noncurrent for over {when.noncurrent_days} d, with {newer_noncurrent} newer noncurrent"
        return Step(end_of_days(place.superseded_ms, when.noncurrent_days, self.day_ms), action, rule.id, why)

    def _of_lone_marker(self, subject: Subject, marker: Version) -> Iterator[Step]:
        for rule in self._selecting(subject):
            if rule.expiration and rule.expiration.expired_object_delete_marker:
                yield Step(marker.updated_at_ms, "delete_marker", rule.id, "no version is left below the marker")
            elif rule.expiration and rule.expiration.days:
                yield self._timed("delete_marker", rule, rule.expiration, marker.updated_at_ms)

    def _selecting(self, subject: Subject) -> Iterator[LifecycleRule]:
        return (rule for rule in self.rules if rule.selects(subject))

    def _timed(self, action: Action, rule: LifecycleRule, when: Timed, written_ms: int) -> Step:
        if when.date is not None:
            return Step(int(when.date.timestamp()) * 1000, action, rule.id, f"the rule's date is {when.date:%Y-%m-%d}")
        return Step(end_of_days(written_ms, when.days or 0, self.day_ms), action, rule.id, f"older than {when.days} d")


def end_of_days(start_ms: int, days: int, day_ms: int) -> int:
    """When a period ends: as in S3, at the first midnight in UTC after this many days."""
    return (start_ms // day_ms + days + 1) * day_ms


def _depth(storage_class: str) -> int:
    classes = get_args(StorageClass)
    return classes.index(storage_class) if storage_class in classes else -1
