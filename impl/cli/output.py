"""Formats and prints the output of commands.

Names may come from untrusted clients, so no control character or markup in them takes effect.
"""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Final

import msgspec
from rich.console import Console, RenderableType
from rich.table import Table
from rich.text import Text

from impl.host.printable import printable, printable_json
from impl.host.progress import progress_hidden

PIPE_COLUMNS: Final = 10_000
"""The width of output that does not go to a terminal. It is large, so that programs get whole lines."""
_COLOURS: Final = {"healthy": "green", "accepted": "green", "degraded": "yellow", "draining": "yellow"}


def print_json(value: object) -> None:
    """Print a value as one line of JSON."""
    with progress_hidden():
        print(printable_json(msgspec.json.encode(value).decode()), flush=True)


def print_for_people(*parts: RenderableType) -> None:
    """Print lines and tables to standard output, with control characters in strings escaped."""
    console = Console(markup=False, highlight=False, emoji=False)
    if not console.is_terminal:
        console.width = PIPE_COLUMNS
    with progress_hidden():
        for part in parts:
            console.print(printable(part, keep="\n") if isinstance(part, str) else part)


def table(titles: Sequence[str], rows: Iterable[Sequence[object]]) -> Table:
    """Return a borderless table with upper-case titles. A cell that is None is shown as a dash."""
    made = Table(box=None, pad_edge=False, header_style="bold")
    for title in titles:
        made.add_column(title.upper(), overflow="fold")
    for row in rows:
        made.add_row(*map(_cell, row))
    return made


def _cell(value: object) -> Text:
    return value if isinstance(value, Text) else Text("-" if value is None else printable(str(value)))


def moment(time_ms: int) -> str:
    """Format milliseconds since 1970 as a time in UTC, such as `2026-01-31T12:00:00Z`."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def state(word: str) -> Text:
    """Return a status word in its colour: green if good, yellow if degraded or draining, and otherwise red."""
    return Text(printable(word), _COLOURS.get(word, "red"))
