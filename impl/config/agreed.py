"""The settings that safety requires to be equal on all nodes (docs/tutorial/server.md#agreed-settings). Pure.

Nodes that differ in one refuse each other's links (impl/cluster/handshake.py), and a node serves with new values only
once the cluster has them (impl/node/startup/settings_record.py).
integration/cluster/test_agreed_settings.py gives the reason why each other setting may differ.
"""

import hashlib
from collections.abc import Iterator
from typing import Final

from impl.config.schema import Agreed, Section, full_key, settings_in
from impl.config.settings import Settings

VALUE_CHARS_MAX: Final = 120
"""The length above which an agreed value is truncated and given a digest, so that all fit in one HTTP header."""


def agreed_values(settings: Settings) -> dict[str, str]:
    """Return the settings that must be equal on all nodes, as short strings by dotted key. None contains a secret."""
    return {key: _shortened(ascii(value)) for key, value in _canonical_values(type(settings), settings, "")}


def _canonical_values(kind: type[Section], section: Section | None, parent: str) -> Iterator[tuple[str, object]]:
    """Yield the key and canonical value of each agreed setting in a section and its subsections.

    The settings of an absent section have the value None, so that all nodes have the same keys.
    """
    for setting in settings_in(kind):
        key, value = full_key(parent, setting.keys[0]), getattr(section, setting.name, None)
        if agreed := setting.marker(Agreed):
            yield key, None if value is None else agreed.canonical(value)
        elif setting.is_section and not setting.container:
            yield from _canonical_values(setting.kind, value, key)


def _shortened(text: str) -> str:
    if len(text) <= VALUE_CHARS_MAX:
        return text
    return f"{text[:VALUE_CHARS_MAX]}... (digest {hashlib.sha256(text.encode()).hexdigest()[:16]})"
