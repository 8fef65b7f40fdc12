"""Reads a history in any format that the checker knows: its own, Jepsen's EDN and JSON, and Jepsen's logs.

Porcupine's test data are in the last two. The format is recognised by the content. events.py parses the foreign ones,
and jepsen.py pairs their events into operations.
"""

import io
import math
import time
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.history.formats import events, jepsen
from checker.history.model import Model
from checker.operations import HISTORY_FILE, History, history_lines, parse_history
from checker.support.text import require_shallow

JEPSEN_FILE: Final = "history.edn"
BEGINNING_CHARS: Final = 64 * 1024
"""The part of a file that shows whether it is in the checker's own format."""
JEPSEN_CHARS_MAX: Final = 2**28
"""The longest file of Jepsen's, which is held in memory whole."""


def read_any(run_or_file: Path, model: Model, deadline_s: float = math.inf) -> tuple[History, list[str]]:
    """Read a history in any supported format, and return it with notes on how it was interpreted.

    Args:
        run_or_file: A history file, or the directory of a run of `tracegen` or Jepsen.
        model: The model into whose functions Jepsen's operations are translated.
        deadline_s: The number of seconds that reading may take.

    Raises:
        CannotCheck: Time ran out, or the file is unreadable or malformed. The message names the line that is wrong.
    """
    file = run_or_file
    if run_or_file.is_dir():
        is_jepsens = (run_or_file / JEPSEN_FILE).exists() and not (run_or_file / HISTORY_FILE).exists()
        file = run_or_file / (JEPSEN_FILE if is_jepsens else HISTORY_FILE)
    end_s, lines = time.monotonic() + deadline_s, history_lines(file, deadline_s)
    beginning = _joined(lines, BEGINNING_CHARS)
    if events.is_native(beginning):
        return parse_history(chain(beginning.split("\n"), lines), file), []
    text = _joined(chain([beginning], lines), JEPSEN_CHARS_MAX)
    if len(text) > JEPSEN_CHARS_MAX:
        raise CannotCheck(f"{file}: is longer than the limit of {JEPSEN_CHARS_MAX:,} characters")
    if (parse := events.parser_for(text)) is events.parse_json:
        require_shallow(text, file)  # The parser of EDN has its own count, which includes lists.
    try:
        return jepsen.history_of(parse(text), model, end_s - time.monotonic())
    except events.Malformed as error:
        raise CannotCheck(f"{file}:{error.line}: {error}") from None


def _joined(lines: Iterator[str], chars_max: int) -> str:
    """Take lines until they end or their text is longer than `chars_max`, and return that text."""
    text = io.StringIO()
    text.write(next(lines))
    while text.tell() <= chars_max and (line := next(lines, None)) is not None:
        text.write(f"\n{line}")
    return text.getvalue()
