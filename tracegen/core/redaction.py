"""Keeps passwords out of messages, histories and reports, which people publish."""

import re
from collections.abc import Mapping
from typing import Final

_SECRET_NAME: Final = re.compile("password|secret|token|api_?key", re.IGNORECASE)
_URL_PASSWORD: Final = re.compile(r"(://[^\s:/@]*:)(?!\d+/)[^\s@]{1,200}@")


def redacted(text: str, options: Mapping[str, str]) -> str:
    """The text without passwords in URLs, and without the values of options whose names suggest a secret."""
    secrets = [str(value) for name, value in options.items() if value and _SECRET_NAME.search(name)]
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, "***")
    return _URL_PASSWORD.sub(r"\1***@", text)
