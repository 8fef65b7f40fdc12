"""The AWS credentials of this machine, as botocore finds them.

botocore blocks while it asks a provider, and a `credential_process` may never return. So each search runs in a thread
of its own, which not even the end of the program waits for. Requests use the last key while it is valid.
"""

import asyncio
import math
import os
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import botocore.session

from impl.origin.definition.origin import AccessKey
from impl.origin.remote.client.transport import TransportError

CHECK_EVERY_S: Final = 1.0
"""The interval at which requests check whether a file with credentials has changed, or look for a missing key."""
RENEW_EVERY_S: Final = 10.0
"""The interval at which requests try to renew a key that will soon expire."""
PROMPT_S: Final = 1.0
"""The time from the start of a search for which requests wait although they have a key, in case it is replaced."""
TIMEOUT_S: Final = 30.0
"""The time after which a search counts as failed. Another one begins after twice that time for each one that hangs."""
_KEY_FILES: Final = {"AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials", "AWS_CONFIG_FILE": "~/.aws/config"}


class _Found(NamedTuple):
    """A key, with botocore's object that knows when it expires, and the contents that the files had."""

    key: AccessKey
    credentials: Any
    files: list[bytes]

    def expires_within(self, time_s: float | None) -> bool:
        """Return whether the key expires within a time. None means the time at which botocore would renew it."""
        return hasattr(self.credentials, "refresh_needed") and self.credentials.refresh_needed(time_s)


class MachineCredentials:
    """The source of the key that any AWS client would use on this machine."""

    def __init__(self) -> None:
        self._found: _Found | None = None
        self._failure = ""
        self._searches = 0
        """The number of searches that have begun and not ended."""
        self._began_s = -math.inf
        self._latest: asyncio.Event | None = None
        """The event of the end of the latest search, or None if that search has ended."""

    async def key(self) -> AccessKey | None:
        """Return a key that has not expired, or None if the machine has no credentials.

        Raises TransportError if there is no such key because its provider fails in any way, or takes over TIMEOUT_S.
        """
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._began_s + self._interval_s():
            self._begin(now_s)
        until_s = self._began_s + (PROMPT_S if self._valid() else TIMEOUT_S)
        if self._latest and now_s < until_s:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(until_s):
                    await self._latest.wait()
        if found := self._valid():
            return found.key
        if failure := f"their provider has not answered within {TIMEOUT_S:g} s" if self._latest else self._failure:
            raise TransportError(f"the credentials of this machine cannot be had: {failure}", was_sent=False)
        return None

    def _valid(self) -> _Found | None:
        return self._found if self._found and not self._found.expires_within(0) else None

    def _interval_s(self) -> float:
        if self._latest:
            return TIMEOUT_S * 2.0**self._searches
        return RENEW_EVERY_S if (found := self._valid()) and found.expires_within(None) else CHECK_EVERY_S

    def _begin(self, now_s: float) -> None:
        loop, known, ended = asyncio.get_running_loop(), self._found, asyncio.Event()

        def end(found: _Found | None, failure: str) -> None:
            self._searches -= 1
            if self._latest is ended:
                self._found, self._failure, self._latest = found or self._found, failure, None
            ended.set()

        def search() -> None:
            try:
                result = _search(known), ""
            except Exception as error:  # botocore passes on whatever a provider raises.
                result = None, str(error) or type(error).__name__
            with suppress(RuntimeError):  # The event loop has been closed.
                loop.call_soon_threadsafe(end, *result)

        threading.Thread(target=search, name="credentials", daemon=True).start()
        self._began_s, self._latest, self._searches = now_s, ended, self._searches + 1


def _search(known: _Found | None) -> _Found | None:
    """Return the machine's current key, or None if it has none. This may block for ever, and raise anything.

    Each search has a new session, because a session reads a file only once, and keeps the lock of a search that hangs.
    """
    files = _read_key_files()
    if known and known.files == files and not known.expires_within(None):
        return known
    if (credentials := botocore.session.Session().get_credentials()) is None:
        return None
    frozen = credentials.get_frozen_credentials()
    return _Found(AccessKey(frozen.access_key, frozen.secret_key, frozen.token), credentials, files)


def _read_key_files() -> list[bytes]:
    contents = []
    for variable, default in _KEY_FILES.items():
        with suppress(OSError, RuntimeError):  # there is no such file, or no home directory
            contents.append(Path(os.environ.get(variable, default)).expanduser().read_bytes())
    return contents
