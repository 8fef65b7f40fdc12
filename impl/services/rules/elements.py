"""What the documents of all rules share."""

from dataclasses import dataclass
from functools import cached_property
from typing import Annotated, Final, Literal
from urllib.parse import parse_qsl

import msgspec

from impl.base.model import Attributes, attribute

DAY_MS: Final = 86_400_000
Status = Literal["Enabled", "Disabled"]
Stripped = Annotated[str, msgspec.Meta(extra={"read": str.strip})]
"""Text around which white space does not count."""


class Element(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """An element of a document. Its fields are its children; a tuple is a child that may be repeated."""


@dataclass
class Subject:
    """What a filter sees of a version."""

    key: str
    size_bytes: int = 0
    attributes: Attributes = ()

    @cached_property
    def tags(self) -> dict[str, str]:
        """Decoded once, as a thousand rules may ask."""
        return dict(parse_qsl(attribute(self.attributes, "x-amz-tagging"), keep_blank_values=True))


class FilterTag(Element, frozen=True):
    """A tag that a version must have."""

    key: str
    value: str = ""


class Conditions(Element, frozen=True):
    """Conditions that a version must all satisfy. Sizes are in bytes, and exclusive."""

    prefix: str | None = None
    tag: tuple[FilterTag, ...] = ()
    object_size_greater_than: int | None = None
    object_size_less_than: int | None = None

    @property
    def sizes(self) -> list[int]:
        """The bounds that are given."""
        return [size for size in (self.object_size_greater_than, self.object_size_less_than) if size is not None]

    def hold(self, subject: Subject) -> bool:
        """Does the version satisfy them?"""
        above, below = self.object_size_greater_than, self.object_size_less_than
        if (above is not None and subject.size_bytes <= above) or (below is not None and subject.size_bytes >= below):
            return False
        if not subject.key.startswith(self.prefix or ""):
            return False
        return all(subject.tags.get(tag.key) == tag.value for tag in self.tag)


class Filter(Conditions, frozen=True):
    """One condition, or several in `And`."""

    all_of: Conditions | None = msgspec.field(default=None, name="And")


class Rule(Element, frozen=True, kw_only=True):
    """A rule of lifecycle or replication. `prefix` is the older form of a filter."""

    id: str = msgspec.field(default="", name="ID")
    prefix: str | None = None
    filter: Filter | None = None
    status: Status

    @property
    def conditions(self) -> Conditions:
        """Its filter, in whichever form it was given."""
        return Conditions(self.prefix) if self.filter is None else self.filter.all_of or self.filter

    def selects(self, subject: Subject) -> bool:
        """Is it enabled, and does it apply to this version?"""
        return self.status == "Enabled" and self.conditions.hold(subject)
