"""Reads a history in any format that the checker knows: its own, Jepsen's EDN and JSON, and Jepsen's logs.

Porcupine's test data are in the last two. The format is recognised by the content. events.py parses the foreign ones,
and jepsen.py pairs their events into operations.
"""

import math
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.history.formats import events, jepsen
from checker.history.model import Model
from checker.operations import HISTORY_FILE, History, read_history

JEPSEN_FILE: Final = "history.edn"
SNIFFED_BYTES: Final = 64 * 1024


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
    if not file.is_file():
        return read_history(run_or_file, deadline_s), []  # a pipe can be read only once
    try:
        with file.open("rb") as opened:
            parse = events.parser_for(opened.read(SNIFFED_BYTES).decode("utf-8-sig", errors="replace"))
        if parse is None:
            return read_history(file, deadline_s), []
        return jepsen.history_of(parse(file.read_text(encoding="utf-8-sig", errors="replace")), model, deadline_s)
    except OSError as error:
        raise CannotCheck(f"{file}: {error.strerror}; name a history file, or a run directory that has one") from None
    except events.Malformed as error:
        raise CannotCheck(f"{file}:{error.line}: {error}") from None
