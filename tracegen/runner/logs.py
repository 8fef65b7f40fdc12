"""Finds what the nodes logged around the time of an anomaly.

Logs have arbitrary formats and clocks, so no line is parsed. While the run lasts, the size of each log is sampled; a
line's time is that of the first sample that includes it. A node that buffers its output thus appears to log late.
"""

import asyncio
import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from checker.verdict import Anomaly, Check, LogLine
from tracegen.core.history import RunClock
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import LINE_CHARACTERS, RunPaths

SAMPLE_EVERY_S: Final = 0.1
SAMPLES_MAX: Final = 50_000
"""The maximum number of samples of one log. Beyond it, every second sample is dropped."""
MARGIN_US: Final = 2_000_000
LINES_MAX: Final = 30
"""The maximum number of lines that are quoted from one node's log for one anomaly."""
ANOMALIES_MAX: Final = 3
"""The maximum number of anomalies in one check for which logs are quoted."""
LINE_BYTES_MAX: Final = 1 << 16
_COLOUR: Final = re.compile(rb"\x1b\[[0-9;]*m")

Interval = tuple[int, int]


class Sample(NamedTuple):
    """The size of a log at a time of the run."""

    at_us: int
    size_bytes: int


class LogSampler:
    """A recorder of the sizes of nodes' logs over time, from which the time of each line is later estimated."""

    def __init__(self, run_paths: RunPaths, nodes: Sequence[str], clock: RunClock) -> None:
        self._paths = run_paths
        self._nodes = nodes
        self._clock = clock
        self._samples: dict[str, list[Sample]] = {}

    async def run(self) -> None:
        """Sample the sizes of the logs every `SAMPLE_EVERY_S` seconds, until the task is cancelled."""
        while True:
            self.sample()
            await asyncio.sleep(SAMPLE_EVERY_S)

    def sample(self) -> None:
        for node in self._nodes:
            with suppress(OSError):  # it has not started yet, or runs elsewhere
                size_bytes = self._paths.log(node).stat().st_size
                samples = self._samples.setdefault(node, [Sample(0, 0)])
                if size_bytes > samples[-1].size_bytes:
                    samples.append(Sample(self._clock.now_us(), size_bytes))
                if len(samples) > SAMPLES_MAX:
                    del samples[1:-1:2]

    def write(self) -> None:
        """Take a last sample, and write all of them into the run's directory."""
        self.sample()
        self._paths.log_sizes.write_bytes(msgspec.json.encode(self._samples))


def with_logs(check: Check, run_paths: RunPaths, epoch_ms_at_zero_us: int, options: Mapping[str, str]) -> Check:
    """Return a copy of the check whose first anomalies include what each node logged around their time.

    Args:
        epoch_ms_at_zero_us: The wall-clock time at which the run's clock began, in milliseconds since 1970.
        options: The system's options, whose secrets are masked in the lines.
    """
    samples = _read_samples(run_paths) if check.anomalies else {}
    # lines are masked one by one, and a secret may have several
    parts = {f"{name}/{at}": part for name, value in options.items() for at, part in enumerate(str(value).splitlines())}
    anomalies = list(check.anomalies)
    for at, anomaly in enumerate(anomalies[:ANOMALIES_MAX]):
        if times := _times_of(anomaly, epoch_ms_at_zero_us):
            logs = {node: _excerpt(run_paths.log(node), own, times, parts) for node, own in samples.items()}
            anomalies[at] = replace(anomaly, logs=logs)
    return replace(check, anomalies=anomalies)


def _read_samples(run_paths: RunPaths) -> dict[str, list[Sample]]:
    """Return the recorded sizes of each node's log, or {} if they cannot be read.

    Only logs that are regular files inside the run are included, because a run may come from anyone, and its report may
    be published.
    """
    samples: dict[str, list[Sample]] = {}
    with suppress(OSError, msgspec.DecodeError, UnicodeDecodeError):
        if run_paths.log_sizes.is_file():
            samples = msgspec.json.decode(run_paths.log_sizes.read_bytes(), type=dict[str, list[Sample]])
    root = run_paths.root.resolve()
    logs = {node: run_paths.log(node) for node in samples}
    return {node: samples[node] for node, log in logs.items() if log.is_file() and log.resolve().is_relative_to(root)}


def _times_of(anomaly: Anomaly, epoch_ms_at_zero_us: int) -> list[Interval]:
    times = [(each.invoke_us, each.return_us or each.invoke_us) for each in anomaly.witness]
    if anomaly.event and (event_us := (anomaly.event.time_ms - epoch_ms_at_zero_us) * 1000) >= 0:
        times.append((event_us, event_us))
    return times


def _excerpt(
    log: Path, samples: Sequence[Sample], times: Sequence[Interval], options: Mapping[str, str]
) -> tuple[LogLine, ...]:
    """Return up to `LINES_MAX` lines that were logged nearest to these intervals, in order and without secrets."""

    def distance_us(sample: Sample) -> int:
        return min(max(0, start_us - sample.at_us, sample.at_us - end_us) for start_us, end_us in times)

    near = [(before, after) for before, after in itertools.pairwise(samples) if distance_us(after) <= MARGIN_US]
    near.sort(key=lambda pair: distance_us(pair[1]))
    with log.open("rb") as file:
        found = (
            (offset, after.at_us, line)
            for before, after in near
            for offset, line in _lines(file, before.size_bytes, after.size_bytes)
        )
        return tuple(
            LogLine(at_us, offset, redacted(line, options)[:LINE_CHARACTERS])
            for offset, at_us, line in sorted(itertools.islice(found, LINES_MAX))
        )


def _lines(file: BinaryIO, start: int, end: int) -> Iterator[tuple[int, str]]:
    """Yield (offset, text) for the lines that begin between these byte offsets.

    Stop at an incomplete or overlong line instead of cutting it, because half a secret cannot be masked.
    """
    file.seek(max(0, start - 1))
    if start > 0 and len(file.readline(LINE_BYTES_MAX)) == LINE_BYTES_MAX:
        return
    while (offset := file.tell()) < end and (line := file.readline(LINE_BYTES_MAX)).endswith(b"\n"):
        yield offset, _COLOUR.sub(b"", line).decode("utf-8", "backslashreplace").rstrip()
