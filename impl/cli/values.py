"""Sizes and durations as people type them."""

import re
from typing import Final

import typer

_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400}


def parse_size(text: str) -> int:
    """Bytes, from `500`, `10G` or `1.5TiB`. All units are powers of 1024."""
    if not (found := re.fullmatch(r"([0-9]+(?:\.[0-9]+)?) ?(?:([KMGTP])I?)?B?", text.upper())):
        raise typer.BadParameter(f"{text!r} is no size; use bytes, or a unit as in 500M or 1.5T")
    return int(float(found[1]) * 1024 ** "BKMGTP".index(found[2] or "B"))


def parse_duration(text: str) -> int:
    """Seconds, from `90s`, `15m`, `2h` or `7d`."""
    if not (found := re.fullmatch(r"([0-9]+)([smhd])", text)):
        raise typer.BadParameter(f"{text!r} is no duration; use a unit as in 90s, 15m, 2h or 7d")
    return int(found[1]) * _SECONDS[found[2]]
