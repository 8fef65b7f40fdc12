"""What the documents of all rules share."""

from typing import Final, Literal

import msgspec

DAY_MS: Final = 86_400_000
Status = Literal["Enabled", "Disabled"]


class Element(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """An element of a document. Its fields are its children; a tuple is a child that may be repeated."""
