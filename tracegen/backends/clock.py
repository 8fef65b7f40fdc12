"""Clock skew for real nodes: libfaketime adds an offset to the wall clock, but not to the monotonic clock."""

from pathlib import Path
from typing import Final

from tracegen.core.errors import HarnessError

LIBRARIES: Final = ("lib*/faketime/libfaketimeMT.so.1", "l*/*/faketime/libfaketimeMT.so.1")


class NodeClock:
    """The adjustable wall clock of one node. The node must be started with the variables in `environment`.

    Args:
        file: The file in which the clock's offset is stored for libfaketime.
        library: The path of libfaketime, or None to use the library that is installed on this machine.

    Raises:
        HarnessError: No library is given, and none is installed.
    """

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
        """Set how far the node's wall clock is ahead of the real time. A negative skew puts the clock behind."""
        new = self._file.with_suffix(".new")
        new.write_text(f"{skew_ms / 1000:+.3f}\n", encoding="utf-8")
        new.replace(self._file)


def _installed_library() -> str:
    found = [file for pattern in LIBRARIES for file in Path("/usr").glob(pattern)]
    if not found:
        raise HarnessError("clock faults need libfaketime; as root: apt-get install libfaketime")
    return str(found[0])
