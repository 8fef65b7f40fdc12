"""Logging to standard error: one JSON object per line for machines, or aligned text for people.

Logged values may come from untrusted clients: neither format lets a control character reach the terminal
(impl/host/printable.py).
"""

import io
import logging
import re
import sys
from collections import deque
from collections.abc import Iterable
from typing import Final, TextIO

import msgspec
import structlog
from structlog.typing import EventDict, ExcInfo, Processor

from impl.config.monitoring import LoggingSettings
from impl.host.printable import printable, printable_json

SHOWN: Final = "amberio.shown"
"""The name of the logger for lines that operators wait for. Its level is info, whatever level is configured."""
RECENT_LINES_MAX: Final = 1000
RECENT_CHARACTERS_MAX: Final = 4000
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")
_recent: deque[str] = deque(maxlen=RECENT_LINES_MAX)


class _Remembering(logging.StreamHandler[TextIO]):
    def format(self, record: logging.LogRecord) -> str:
        line = super().format(record)
        _recent.append(line[:RECENT_CHARACTERS_MAX])
        return line


def recent_lines() -> list[str]:
    """Return the most recent log lines of this process and its HTTP workers, oldest first, without colour codes."""
    return [_COLOUR.sub("", line) for line in tuple(_recent)]


def take_recent_lines() -> list[str]:
    """Remove and return the buffered log lines. An HTTP worker sends them to its node, which calls `remember`."""
    return [_recent.popleft() for _ in range(len(_recent))]


def remember(lines: Iterable[str]) -> None:
    """Add the log lines of another process to the buffer that `recent_lines` returns."""
    _recent.extend(lines)


def set_up(settings: LoggingSettings, node_id: str, **fields: str) -> structlog.stdlib.BoundLogger:
    """Send everything that this process logs, libraries included, through one formatter.

    Returns the node's own logger, whose lines carry the node id and `fields`.
    """
    shared: list[Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        _with_fields({"node": node_id, **fields}),
    ]
    if settings.format == "json":
        shared.append(structlog.processors.format_exc_info)
        rendering: list[Processor] = [structlog.processors.JSONRenderer(serializer=_json)]
    else:
        colors = sys.stderr.isatty()
        rendering = [_escaped, structlog.dev.ConsoleRenderer(colors=colors, exception_formatter=_traceback)]
    structlog.configure(
        processors=[structlog.stdlib.filter_by_level, *shared, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        cache_logger_on_first_use=True,
    )
    handler = _Remembering(sys.stderr)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=shared,
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, *rendering],
        )
    )
    root = logging.getLogger()
    root.handlers[:] = [handler]
    set_level(settings.level)
    logging.getLogger(SHOWN).setLevel(logging.INFO)
    logger: structlog.stdlib.BoundLogger = structlog.get_logger("amberio")
    return logger


def set_level(level: str) -> None:
    """Set the log level of this process to a valid value of `logging.level`, such as "info"."""
    logging.getLogger().setLevel(level.upper())


def _json(event: object, **_: object) -> str:
    return printable_json(msgspec.json.encode(event, enc_hook=repr).decode())


def _escaped(_: object, __: str, event: EventDict) -> EventDict:
    """Escape strings for the terminal. Values of other types are shown by their repr, which escapes already."""
    return {name: printable(value) if isinstance(value, str) else value for name, value in event.items()}


def _traceback(out: TextIO, error: ExcInfo) -> None:
    """Write a plain traceback. The richer formats would print local variables, which may include secrets."""
    text = io.StringIO()
    structlog.dev.plain_traceback(text, error)
    out.write(printable(text.getvalue(), keep="\n"))


def _with_fields(fields: dict[str, str]) -> Processor:
    def add(_: object, __: str, event: EventDict) -> EventDict:
        for name, value in fields.items():
            event.setdefault(name, value)
        return event

    return add
