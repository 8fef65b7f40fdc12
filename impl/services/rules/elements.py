"""The base types and filters that all of S3's configuration documents share."""

from dataclasses import dataclass
from functools import cached_property
from typing import Annotated, Final, Literal
from urllib.parse import parse_qsl

import msgspec

from impl.base.model import Attributes, attribute

DAY_MS: Final = 86_400_000
Status = Literal["Enabled", "Disabled"]
Stripped = Annotated[str, msgspec.Meta(extra={"read": str.strip})]
"""A string from which leading and trailing white space is removed when a document is parsed."""


class Element(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """The base class of the XML elements in S3's configuration documents.

    Each field is a child element, named in PascalCase. A tuple field is a child that may be repeated.
    """


@dataclass
class Subject:
    """The properties of an object version against which the filter of a rule is matched."""

    key: str
    size_bytes: int = 0
    attributes: Attributes = ()

    @cached_property
    def tags(self) -> dict[str, str]:
        """The version's tags, by key. They are decoded only once, because up to a thousand rules may need them."""
        return dict(parse_qsl(attribute(self.attributes, "x-amz-tagging"), keep_blank_values=True))


class FilterTag(Element, frozen=True):
    """A tag that a version must have, with exactly this value, to match a filter."""

    key: str
    value: str = ""


class Conditions(Element, frozen=True):
    """The conditions of a rule's filter, all of which a version must satisfy. Size bounds are exclusive, in bytes."""

    prefix: str | None = None
    tag: tuple[FilterTag, ...] = ()
    object_size_greater_than: int | None = None
    object_size_less_than: int | None = None

    @property
    def sizes(self) -> list[int]:
        """The size bounds that are set, in bytes, with the lower bound first. The list is empty if there are none."""
        return [size for size in (self.object_size_greater_than, self.object_size_less_than) if size is not None]

    def hold(self, subject: Subject) -> bool:
        """Return whether a version satisfies all the conditions on its key prefix, size and tags."""
        above, below = self.object_size_greater_than, self.object_size_less_than
        if (above is not None and subject.size_bytes <= above) or (below is not None and subject.size_bytes >= below):
            return False
        if not subject.key.startswith(self.prefix or ""):
            return False
        return all(subject.tags.get(tag.key) == tag.value for tag in self.tag)


class Filter(Conditions, frozen=True):
    """The filter of a lifecycle or replication rule: either one condition, or several in the element `And`."""

    all_of: Conditions | None = msgspec.field(default=None, name="And")


class Rule(Element, frozen=True, kw_only=True):
    """The base class of lifecycle and replication rules. `prefix` is S3's older alternative to `filter`."""

    id: str = msgspec.field(default="", name="ID")
    prefix: str | None = None
    filter: Filter | None = None
    status: Status

    @property
    def conditions(self) -> Conditions:
        """The conditions of the rule, whether they were given as a prefix, a simple filter or an `And` filter."""
        return Conditions(self.prefix) if self.filter is None else self.filter.all_of or self.filter

    def selects(self, subject: Subject) -> bool:
        """Return whether the rule is enabled and its filter matches the version."""
        return self.status == "Enabled" and self.conditions.hold(subject)
