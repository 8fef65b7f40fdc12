"""Changes a node's wall clock: libfaketime adds the offset in a file, and leaves the monotonic clock alone."""

import time
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Final

from tracegen.backends.connection import HttpConnection
from tracegen.core.errors import HarnessError, Lost, NotSent

LIBRARY: Final = "/opt/rig/libfaketime.so"
LOCAL_LIBRARIES: Final = ("lib*/faketime/libfaketimeMT.so.1", "l*/*/faketime/libfaketimeMT.so.1")
THERE: Final = "/clock"
NAME: Final = "offset"
RESPONSE_S: Final = 1.0


class NodeClock:
    """One node's clock. `directory` holds its offset file on this machine."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        directory.mkdir(parents=True, exist_ok=True)
        self.set_skew_ms(0.0)

    @property
    def bind(self) -> str:
        return f"{self._directory.resolve()}:{THERE}:ro"

    @property
    def environment(self) -> dict[str, str]:
        return self._environment(LIBRARY, THERE)

    def local_environment(self) -> dict[str, str]:
        """For a node that sees this machine's paths. Raises HarnessError if libfaketime is not installed."""
        found = [file for pattern in LOCAL_LIBRARIES for file in Path("/usr").glob(pattern)]
        if not found:
            raise HarnessError("clock faults need libfaketime; as root: apt-get install libfaketime")
        # The library's "monotonic fix" makes timed waits return at once, so that threads spin.
        return {**self._environment(str(found[0]), str(self._directory)), "FAKETIME_FORCE_MONOTONIC_FIX": "0"}

    def _environment(self, library: str, directory: str) -> dict[str, str]:
        return {
            "LD_PRELOAD": library,
            "FAKETIME_TIMESTAMP_FILE": f"{directory}/{NAME}",
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }

    def set_skew_ms(self, skew_ms: float) -> None:
        new = self._directory / f"{NAME}.new"
        new.write_text(f"{skew_ms / 1000:+.3f}\n", encoding="utf-8")
        new.replace(self._directory / NAME)


async def reported_skew_ms(connection: HttpConnection, target: str) -> float | None:
    """The error of the date in a node's answer to `GET target` in ms, to the second; None if it does not answer."""
    try:
        response = await connection.request("GET", target, (), None, RESPONSE_S)
    except (Lost, NotSent):
        return None
    finally:
        connection.close()
    date = response.headers.get(b"date")
    if date is None:
        return None
    return (parsedate_to_datetime(date.decode("latin-1")).timestamp() - time.time()) * 1000
