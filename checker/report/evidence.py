"""Reads what a report shows besides the verdict: the run's description, faults, operations and events.

Unreadable parts are left out, so that a run that could not be checked still gets a report. Only a sample of the events
is read, spread evenly over each trace file.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.operations import HISTORY_FILE, History, read_history
from checker.run.run_file import RunFile
from checker.trace.load import is_trace_folder

SAMPLED_EVENTS_MAX: Final = 1500
SAMPLE_BYTES: Final = 1 << 14


class SampledEvent(msgspec.Struct, frozen=True):
    """The fields of a line of a trace that the timeline needs."""

    node: str
    incarnation: int
    seq: int
    event: str
    time_ms: float


@dataclass(frozen=True, slots=True)
class Evidence:
    """The parts of a run directory that a report needs."""

    run: RunFile
    history: History
    events: list[SampledEvent]

    def at_us(self, time_ms: float) -> int:
        """Convert an event's `time_ms` to microseconds on the clock of the clients' history."""
        return int((time_ms - (self.run.epoch_ms_at_zero_us or 0)) * 1000)


def gather(directory: Path, history: History | None = None, more_dirs: Sequence[Path] = ()) -> Evidence:
    """Read a run's run.json, its history and a sample of its events. Malformed parts are left empty.

    Pass `history` if it has already been read. `more_dirs` are the trace folders of further nodes.
    """
    run = RunFile()
    with suppress(CannotCheck):
        run = RunFile.read(directory)
    with suppress(CannotCheck):
        history = history or read_history(directory / HISTORY_FILE)
    folders = [each if is_trace_folder(each) else each / "traces" for each in (directory, *more_dirs)]
    files = [path for folder in folders for path in sorted(folder.glob("*.*.ndjson")) if path.stat().st_size > 0]
    return Evidence(run, history or History([]), list(_sample(files)))


def _sample(files: Sequence[Path]) -> Iterator[SampledEvent]:
    """Yield events from evenly spaced offsets of each trace file, without reading the whole file."""
    total_bytes = sum(path.stat().st_size for path in files)
    for path in files:
        size_bytes = path.stat().st_size
        wanted = max(2, SAMPLED_EVENTS_MAX * size_bytes // total_bytes)
        with path.open("rb") as lines:
            for step in range(wanted):
                lines.seek(size_bytes * step // wanted)
                if step:
                    lines.readline(SAMPLE_BYTES)  # the rest of a line
                with suppress(msgspec.DecodeError, UnicodeDecodeError):
                    yield msgspec.json.decode(lines.readline(SAMPLE_BYTES), type=SampledEvent)
