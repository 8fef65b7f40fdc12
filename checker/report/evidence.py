"""What a report shows besides the verdict: the run's description, its faults, operations, and some of its events.

Lenient where the checker is strict: a run that could not be checked gets a report too, without the unreadable parts.
Bounded: of a long run, only a sample is read, spread evenly over time.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.operations import HISTORY_FILE, History, read_history
from checker.run_file import RunFile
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
        """The time of an event on the history's clock."""
        return int((time_ms - (self.run.epoch_ms_at_zero_us or 0)) * 1000)


def gather(directory: Path, history: History | None = None, more_dirs: Sequence[Path] = ()) -> Evidence:
    """Read whatever is readable in a run directory, and in the trace folders of further nodes."""
    run = RunFile()
    with suppress(CannotCheck):
        run = RunFile.read(directory)
    with suppress(CannotCheck):
        history = history or read_history(directory / HISTORY_FILE)
    folders = [each if is_trace_folder(each) else each / "traces" for each in (directory, *more_dirs)]
    files = [path for folder in folders for path in sorted(folder.glob("*.*.ndjson")) if path.stat().st_size > 0]
    return Evidence(run, history or History([]), list(_sample(files)))


def _sample(files: Sequence[Path]) -> Iterator[SampledEvent]:
    """Some events of every file, spread evenly over its length, without reading all of it."""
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
