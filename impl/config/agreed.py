"""The settings that safety requires to be equal on all nodes (docs/tutorial/cluster.md#agreed-settings). Pure.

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
"""A longer value is cut, and ends with a digest: all values must fit into one HTTP header."""
RETIRED: Final = {"log.address": "None"}
"""Settings that no longer exist, with their defaults: nodes and records of the previous version still have them."""


def agreed_values(settings: Settings) -> dict[str, str]:
    """The values of the settings that are declared `Agreed`, as short texts by key. They contain no secrets."""
    return RETIRED | {key: _shortened(ascii(value)) for key, value in _canonical_values(type(settings), settings, "")}


def _canonical_values(kind: type[Section], section: Section | None, parent: str) -> Iterator[tuple[str, object]]:
    """All nodes have the same keys: the values of an absent section are None."""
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
