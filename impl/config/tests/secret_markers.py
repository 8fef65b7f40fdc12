"""A configuration with a marker in every secret that the schema declares, and a search for that marker."""

import base64
from collections.abc import Iterator
from typing import Any, Final

from impl.config.schema import Section, full_key, settings_in
from impl.server.components import ServerSettings

MARKER: Final = "zqxjvkwzqxjvkwzqxjvkw"
"""A text that is valid as any secret, and looks like the name of a setting too."""


def has_marker(text: str) -> bool:
    """Return whether a text contains a part of the marker: as it is, in hex, or in Base64 at any alignment."""
    part = MARKER[:9].encode()
    in_base64 = [base64.b64encode(MARKER[start : start + 9].encode()).decode() for start in range(3)]
    return any(form in text.lower() for form in (part.decode(), part.hex())) or any(form in text for form in in_base64)


def secret_keys(section: type[Section] = ServerSettings, parent: str = "") -> Iterator[str]:
    """Yield the dotted key of every secret setting. `[]` follows the name of a list."""
    for setting in settings_in(section):
        for key in setting.keys:
            if setting.is_section:
                yield from secret_keys(setting.kind, full_key(parent, key) + ("[]" if setting.container else ""))
            elif setting.is_secret:
                yield full_key(parent, key)


def with_marker(tree: dict[str, Any], key: str, url: str) -> dict[str, Any]:
    """Put the marker at a key from `secret_keys`, unless a value is there. A URL gets it as the password of `url`."""
    *parents, name = key.split(".")
    section = tree
    for parent in parents:
        is_list = parent.endswith("[]")
        section = section.setdefault(parent[:-2], [{}])[0] if is_list else section.setdefault(parent, {})
    is_url = name.endswith(("url", "endpoint"))
    section.setdefault(name, url.replace("://", f"://user:{MARKER}@") if is_url else f"{MARKER}-{name}")
    return tree
