"""The check that every reader of a stored format makes first: that it knows the format's number.

A later release may give the other fields any meaning, so the number is read alone. Otherwise data of that release would
look damaged, and damaged data may be replaced.
"""

from typing import Final

import msgspec

from impl.base.errors import NewerFormat

UNNUMBERED: Final = 1
"""The format of data that states none."""


class _Numbered(msgspec.Struct):
    format: int = UNNUMBERED


def format_in(document: bytes | str) -> int:
    """Return the field `format` of a JSON object, or UNNUMBERED if the field is missing or the JSON is malformed."""
    try:
        return msgspec.json.decode(document, type=_Numbered).format
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return UNNUMBERED


def require_known(title: str, found: int, newest: int) -> None:
    """Raise NewerFormat if the format `found` is later than `newest`. `title` names the data in the message."""
    if found > newest:
        raise NewerFormat(
            f"{title} has format {found}, and this release reads formats up to {newest}; nothing was changed; "
            "use the release that wrote it, or a later one"
        )
