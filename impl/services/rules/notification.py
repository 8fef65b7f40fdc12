"""A bucket's notification configuration: which events are reported, and to which of the operator's targets."""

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
"""The event names that a subscription may list, such as "s3:ObjectCreated:Put" and "s3:ObjectCreated:*"."""


class FilterRule(Element, frozen=True):
    """A prefix or suffix that an object's key must have for its events to be reported."""

    name: Literal["prefix", "suffix", "Prefix", "Suffix"]
    value: str = ""

    def holds(self, key: str) -> bool:
        """Return whether a key has the required prefix or suffix."""
        return key.startswith(self.value) if self.name.lower() == "prefix" else key.endswith(self.value)


class KeyFilter(Element, frozen=True):
    """The key filter of a notification subscription, with at most one prefix rule and one suffix rule."""

    filter_rule: tuple[FilterRule, ...] = ()


class EventFilter(Element, frozen=True):
    """The `Filter` element of a notification subscription, which only wraps the key filter."""

    s3_key: KeyFilter = KeyFilter()


class Subscription(Element, frozen=True):
    """A notification rule that sends the selected events to one target.

    The target's ARN is in `queue`, `topic` or `cloud_function`, which are all treated alike.
    """

    id: str = ""
    queue: str | None = None
    topic: str | None = None
    cloud_function: str | None = None
    event: tuple[str, ...] = ()
    filter: EventFilter | None = None

    @property
    def target(self) -> str:
        """The name of the configured target that receives the events, which is the last field of the ARN."""
        return (self.queue or self.topic or self.cloud_function or "").rpartition(":")[2]

    @property
    def filter_rules(self) -> tuple[FilterRule, ...]:
        """The prefix and suffix rules that a key must satisfy. The tuple is empty if all keys are selected."""
        return self.filter.s3_key.filter_rule if self.filter else ()

    def selects(self, event: EventName, key: str) -> bool:
        """Return whether the subscription covers this type of event and this object key."""
        return not _patterns(event).isdisjoint(self.event) and all(rule.holds(key) for rule in self.filter_rules)


class NotificationConfiguration(Element, frozen=True):
    """The document of PutBucketNotificationConfiguration, which lists a bucket's event subscriptions."""

    topic_configuration: tuple[Subscription, ...] = ()
    queue_configuration: tuple[Subscription, ...] = ()
    cloud_function_configuration: tuple[Subscription, ...] = ()

    @property
    def subscriptions(self) -> tuple[Subscription, ...]:
        """All subscriptions of the bucket. Amberio does not distinguish between topics, queues and functions."""
        return self.topic_configuration + self.queue_configuration + self.cloud_function_configuration
