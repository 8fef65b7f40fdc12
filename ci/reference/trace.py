"""The generator of the traces' JSON Schema and table of events, from the structs in `impl/protocol/events.py`."""

import inspect
import json
import re
from typing import Any, Final, get_args

import msgspec

from impl.protocol import events

KINDS: Final[tuple[type[msgspec.Struct], ...]] = (events.Start, events.Stop, *get_args(events.TraceEvent))
_LIST: Final = re.compile(r"(?<=<!-- events: .{50} -->\n).*?(?=<!-- end of events -->)", re.DOTALL)
_ABOUT: Final = (
    "One line of a node's trace: one JSON object. There is one NDJSON file for each incarnation of a node. "
    "Generated from impl/protocol/events.py by `make reference`."
)

_BALLOT: Final = {
    "description": "Round and node id; ordered by round, then by id. Round 0 is the claim of the preferred replica.",
    "prefixItems": [{"type": "integer", "minimum": 0}, {"type": "string", "minLength": 1}],
}
"""The overrides for the schema of a ballot, which require a node id.

Where the server has a ballot without a node, a trace has null instead.
"""


def schema() -> str:
    """Return the text of the JSON Schema for one line of a trace file."""
    _, parts = msgspec.json.schema_components((events.Line, events.DurableLine, events.RequestLine, *KINDS))
    plain, durable, of_request = map(parts.pop, ("Line", "DurableLine", "RequestLine"))
    for kind in KINDS:
        _put_in_line(
            parts[kind.__name__],
            durable if is_durable(kind) else of_request if kind in events.OF_REQUESTS else plain,
            kind.__struct_config__.omit_defaults,
        )
    for part in parts.values():
        del part["title"]
        part["description"] = _as_paragraphs(part["description"])
        if "prefixItems" in part:
            part["maxItems"] = part["minItems"]
    parts["Ballot"] |= _BALLOT
    whole = {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": f"Amberio register trace, schema {events.SCHEMA}",
        "description": _ABOUT,
        "oneOf": [{"$ref": f"#/$defs/{kind.__name__}"} for kind in KINDS],
        "$defs": parts,
    }
    return json.dumps(whole, indent=1) + "\n"


def is_durable(kind: type[msgspec.Struct]) -> bool:
    """Return whether events of this kind are committed to disk together with the state that they describe."""
    return getattr(kind, "is_durable", False)


def with_events(readme: str) -> str:
    """Return the given text of `spec/README.md` with its table of trace events regenerated from the code."""
    rows = ["| event | durable | what happened |", "|---|---|---|"]
    for kind in KINDS:
        meaning = _as_paragraphs(kind.__doc__).splitlines()[0]
        rows.append(f"| `{kind.__name__}` | {'yes' if is_durable(kind) else ''} | {meaning} |")
    changed, count = _LIST.subn(lambda _: "\n".join((*rows, "")), readme)
    assert count == 1, "spec/README.md has no place for the list of events"
    return changed


def _put_in_line(event: dict[str, Any], line: dict[str, Any], omits_defaults: bool) -> None:
    """Add the common fields of a trace line to an event's schema, in place, and set which fields are required.

    All of the event's own fields are required, except those that may be UNSET. If `omits_defaults` is true, neither
    are those with a default.
    """
    own = event["properties"]
    omitted = {
        name for name, field in own.items() if (omits_defaults if "default" in field else name not in event["required"])
    }
    event["properties"] = {"event": own.pop("event"), **line["properties"], **own}
    for field in event["properties"].values():
        field.pop("default", None)
    event["required"] = ["event", *line["required"], *(name for name in own if name not in omitted)]
    event["additionalProperties"] = False


def _as_paragraphs(docstring: str | None) -> str:
    """Return a docstring with each of its paragraphs joined into one line."""
    assert docstring is not None
    return "\n".join(" ".join(paragraph.split()) for paragraph in inspect.cleandoc(docstring).split("\n\n"))
