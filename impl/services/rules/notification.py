"""Which changes of a bucket's objects are reported, and to which of the operator's targets."""

from typing import Final, Literal, get_args

from impl.services.rules.elements import Element

EventName = Literal[
    "ObjectCreated:Put",
    "ObjectCreated:Post",
    "ObjectCreated:Copy",
    "ObjectCreated:CompleteMultipartUpload",
    "ObjectRemoved:Delete",
    "ObjectRemoved:DeleteMarkerCreated",
    "ObjectTagging:Put",
    "ObjectTagging:Delete",
    "ObjectAcl:Put",
    "ObjectRetention:Put",
    "ObjectLegalHold:Put",
    "ObjectRestore:Completed",
    "LifecycleExpiration:Delete",
    "LifecycleExpiration:DeleteMarkerCreated",
    "LifecycleTransition",
]


def _patterns(event: str) -> set[str]:
    return {f"s3:{event}", f"s3:{event.partition(':')[0]}:*"}


PATTERNS: Final = frozenset(pattern for event in get_args(EventName) for pattern in _patterns(event))
"""What a subscription may ask for."""


class FilterRule(Element, frozen=True):
    """How keys must begin or end."""

    name: Literal["prefix", "suffix", "Prefix", "Suffix"]
    value: str = ""

    def holds(self, key: str) -> bool:
        """Does this key match?"""
        return key.startswith(self.value) if self.name.lower() == "prefix" else key.endswith(self.value)


class KeyFilter(Element, frozen=True):
    """At most one prefix and one suffix."""

    filter_rule: tuple[FilterRule, ...] = ()


class EventFilter(Element, frozen=True):
    """S3's wrapper of the filter."""

    s3_key: KeyFilter = KeyFilter()


class Subscription(Element, frozen=True):
    """Events for one target, whose ARN is given as that of a queue, a topic or a function."""

    id: str = ""
    queue: str | None = None
    topic: str | None = None
    cloud_function: str | None = None
    event: tuple[str, ...] = ()
    filter: EventFilter | None = None

    @property
    def target(self) -> str:
        """The target's name: the last field of the ARN."""
        return (self.queue or self.topic or self.cloud_function or "").rpartition(":")[2]

    @property
    def filter_rules(self) -> tuple[FilterRule, ...]:
        """The conditions that a key must satisfy."""
        return self.filter.s3_key.filter_rule if self.filter else ()

    def selects(self, event: EventName, key: str) -> bool:
        """Is this event of this key reported?"""
        return not _patterns(event).isdisjoint(self.event) and all(rule.holds(key) for rule in self.filter_rules)


class NotificationConfiguration(Element, frozen=True):
    """A bucket's subscriptions."""

    topic_configuration: tuple[Subscription, ...] = ()
    queue_configuration: tuple[Subscription, ...] = ()
    cloud_function_configuration: tuple[Subscription, ...] = ()

    @property
    def subscriptions(self) -> tuple[Subscription, ...]:
        """All of them: the three kinds mean the same here."""
        return self.topic_configuration + self.queue_configuration + self.cloud_function_configuration
