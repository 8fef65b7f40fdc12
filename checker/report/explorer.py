"""Prepares what the page embeds to let the reader step through a trace: explorer.js, and the events that it shows."""

from base64 import b64encode
from hashlib import sha256
from importlib.resources import files
from typing import Final

import msgspec
from msgspec.structs import replace

from checker.verdict import RefusedEvent

WINDOW_BYTES_MAX: Final = 2 << 20
"""The size of the events that are embedded before one refused event. Large states make the window shorter."""


def script() -> str:
    """Return the page's only script. It is the same for every run."""
    return files("checker.report").joinpath("explorer.js").read_text(encoding="utf-8")


def script_hash() -> str:
    """Return the digest by which the page's Content-Security-Policy allows `script`."""
    return b64encode(sha256(script().encode()).digest()).decode()


def embedded(refusal: RefusedEvent) -> object:
    """Return the JSON value that explorer.js reads for a refusal, whose `context` must include the refused event.

    It has the `events`, the index of the `refused` one, and the refusal's own `state`, for a context that has none.
    """
    events = refusal.context
    first = refused = next(number for number, event in enumerate(events) if event.id == refusal.id)
    size_bytes = 0
    while first and (size_bytes := size_bytes + len(msgspec.json.encode(events[first - 1]))) <= WINDOW_BYTES_MAX:
        first -= 1
    events = events[first:]
    if earlier := {name: text for event in refusal.context[:first] for name, text in (event.state or {}).items()}:
        events[0] = replace(events[0], state=earlier | (events[0].state or {}))
    return {"events": msgspec.to_builtins(events), "refused": refused - first, "state": refusal.state}
