"""Resolves the field types of structs before threads share them.

msgspec resolves a struct's types when it first decodes or converts one, and publishes its table of them before the
table is complete. A second thread that uses the struct meanwhile reads a null pointer, which kills the process.
"""

import threading
from contextlib import suppress
from typing import Any, Final
from weakref import WeakSet

import msgspec

_RESOLVING: Final = threading.Lock()
_seen: Final = WeakSet[type]()


def resolve_all() -> None:
    """Resolve the types of every struct that has been defined so far. Call this before any thread decodes one."""
    waiting: list[type] = [msgspec.Struct]
    while waiting:
        waiting += (kind := waiting.pop()).__subclasses__()
        if kind not in _seen:
            _seen.add(kind)
            with suppress(TypeError, NameError):  # Such a struct cannot be decoded at all.
                json_decoder(kind)


def json_decoder(kind: Any) -> msgspec.json.Decoder[Any]:
    """Return a decoder whose types are resolved. Threads must pass a struct that is defined later through this call."""
    with _RESOLVING:
        return msgspec.json.Decoder(kind)
