"""Formats sizes, durations and counts for people."""

from typing import Final

_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")


def size(size_bytes: float) -> str:
    """Format a number of bytes in binary units, such as `1.5 GiB`."""
    power = min(max(int(size_bytes).bit_length() - 1, 0) // 10, len(_UNITS) - 1)
    return f"{size_bytes / 1024**power:.{1 if power else 0}f} {_UNITS[power]}"


def duration(time_s: float) -> str:
    """Format seconds in the largest unit that divides them, such as `90s` or `5m`."""
    for unit, unit_s in (("d", 86_400), ("h", 3600), ("m", 60)):
        if time_s and not time_s % unit_s:
            return f"{time_s // unit_s:.0f}{unit}"
    return f"{time_s:.10g}s"


def counted(number: int, noun: str) -> str:
    """Format a number with a noun that has a regular plural, such as `1 object` or `1,200 objects`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
