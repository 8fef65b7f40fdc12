"""Changes a node's wall clock: libfaketime adds the offset in a file, and leaves the monotonic clock alone."""

from pathlib import Path
from typing import Final

from tracegen.core.errors import HarnessError

LIBRARIES: Final = ("lib*/faketime/libfaketimeMT.so.1", "l*/*/faketime/libfaketimeMT.so.1")


class NodeClock:
    """One node's clock, with its offset in `file`. Without a `library`, that of this machine is used."""

    def __init__(self, file: Path, library: str | None) -> None:
        self._file = file
        self.library = library or _installed_library()
        self.environment = {
            "LD_PRELOAD": self.library,
            "FAKETIME_TIMESTAMP_FILE": str(file),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",  # it makes timed waits return at once, so that threads spin
        }
        self.set_skew_ms(0.0)

    def set_skew_ms(self, skew_ms: float) -> None:
        new = self._file.with_suffix(".new")
        new.write_text(f"{skew_ms / 1000:+.3f}\n", encoding="utf-8")
        new.replace(self._file)


def _installed_library() -> str:
    found = [file for pattern in LIBRARIES for file in Path("/usr").glob(pattern)]
    if not found:
        raise HarnessError("clock faults need libfaketime; as root: apt-get install libfaketime")
    return str(found[0])
