"""Text and times in S3's documents and headers."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final
from urllib.parse import quote
from xml.sax.saxutils import escape

PLAIN: Final = re.compile(r"[A-Za-z0-9_.~/-]*")
"""The pattern of text that needs no escaping in XML or in a URL. Most keys match it."""

_QUOTES: Final = {'"': "&quot;"}
_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_DAY_MS: Final = 86_400_000
# A list has a time for each key, and looking its pieces up takes a fifth as long as formatting them.
_MINUTES: Final = [f"T{hour:02}:{minute:02}" for hour in range(24) for minute in range(60)]
_SECONDS: Final = [f":{second:02}" for second in range(60)]
_MS: Final = [f".{ms:03}Z" for ms in range(1000)]


def xml_text(text: str) -> str:
    """Escape text for the content of an element.

    Unprintable characters become references such as `&#x1;`, as in S3, so none reaches a terminal. XML 1.0 cannot
    represent some of them, and a strict parser then reports an error. That is better than a substitute: a client would
    continue its listing from a key that we never sent.
    """
    if text.isalnum() or PLAIN.fullmatch(text):
        return text
    escaped = escape(text, _QUOTES)
    if escaped.isprintable():
        return escaped
    return "".join(char if char.isprintable() or char in "\t\n" else f"&#x{ord(char):x};" for char in escaped)


def url_encoded(name: str) -> str:
    """Percent-encode a key for a listing with `encoding-type=url`, leaving its slashes as they are.

    A space becomes `%20`, which form decoders and path decoders both understand.
    """
    return name if PLAIN.fullmatch(name) else quote(name, safe="/")


def moment_of(text: str) -> datetime | None:
    """Parse an ISO 8601 time into a datetime in UTC. Return None if the text is invalid or is before 1970.

    A time without a zone is taken to be in UTC.
    """
    try:
        moment = datetime.fromisoformat(text)
        moment = moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)
    except (ValueError, OverflowError):
        return None
    return moment if moment >= _EPOCH else None


def epoch_ms(moment: datetime) -> int:
    """Convert an aware datetime to milliseconds since the Unix epoch, without the rounding errors of `timestamp`."""
    return (moment - _EPOCH) // timedelta(milliseconds=1)


def iso_time(at_ms: int) -> str:
    """Format milliseconds since the Unix epoch in ISO 8601, such as `2009-10-12T17:50:30.000Z`."""
    day, ms = divmod(at_ms, _DAY_MS)
    return f"{_day(day)}{_MINUTES[ms // 60_000]}{_SECONDS[ms // 1000 % 60]}{_MS[ms % 1000]}"


def iso_times(times_ms: Iterable[int]) -> list[str]:
    """Format each of several times, in milliseconds since the Unix epoch, like `2009-10-12T17:50:30.000Z`."""
    return [iso_time(at_ms) for at_ms in times_ms]


@lru_cache(maxsize=4096)
def _day(number: int) -> str:
    return datetime.fromtimestamp(number * _DAY_MS // 1000, UTC).date().isoformat()
