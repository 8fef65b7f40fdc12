"""A benchmark of whole `checker verify` processes on synthetic valid traces of three sizes.

`python -m ci.bench.checking.checker` prints a table. Times run from the start of the process to its exit. Memory is the
peak of the process and its JVMs together. On other machines, or on a busy one, compare only the ratios of the figures.
"""

import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from checker.verdict import Verdict
from ci.bench.checking.traces import generate

SAMPLE_S = 0.05


@dataclass(frozen=True)
class SpeedGoal:
    events: int
    seconds: float
    memory_gb: float | None


TARGETS = (SpeedGoal(10_000, 2.5, None), SpeedGoal(100_000, 8.0, 0.8), SpeedGoal(1_000_000, 40.0, 2.0))


@dataclass(frozen=True)
class Measured:
    seconds: float
    cpu_s: float
    memory_gb: float
    verdict: Verdict


def measure(run_dir: Path, arguments: list[str]) -> Measured:
    """Run `checker verify` on a run directory, and return its elapsed time, CPU time, peak memory and verdict."""
    before = _children_cpu_s()
    began = time.monotonic()
    command = [sys.executable, "-m", "checker", "verify", str(run_dir), "--json", *arguments]
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.DEVNULL)
        peak = 0
        while process.poll() is None:
            peak = max(peak, _tree_bytes(process.pid))
            time.sleep(SAMPLE_S)
        seconds = time.monotonic() - began
        output.seek(0)
        verdict = msgspec.json.decode(output.read(), type=Verdict)
    return Measured(seconds, _children_cpu_s() - before, peak / 1e9, verdict)


def _children_cpu_s() -> float:
    import resource

    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _tree_bytes(pid: int) -> int:
    """Return the resident memory of a process and its descendants, without shared pages such as mapped files."""
    total, waiting = 0, [pid]
    while waiting:
        folder = Path("/proc") / str(waiting.pop())
        try:
            statm = (folder / "statm").read_text().split()
            total += (int(statm[1]) - int(statm[2])) * 4096
            for task in (folder / "task").iterdir():
                waiting.extend(map(int, (task / "children").read_text().split()))
        except OSError:
            continue  # it has just ended
    return total


def main(
    others: Annotated[list[str] | None, typer.Argument(help="Options for `checker verify`, after --.")] = None,
    events: Annotated[list[int] | None, typer.Option(help="Only this size (repeatable).")] = None,
    events_a_path: Annotated[int, typer.Option(help="Events of each path.")] = 200,
    repeat: Annotated[int, typer.Option(help="Take the fastest of so many runs.")] = 1,
) -> None:
    """Time `checker verify` on generated traces of several sizes."""
    print(
        _row(
            "events", "traces", "seconds", "target", "CPU s", "GB", "target", "states", "verdict; seconds of each stage"
        )
    )
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        for target in TARGETS:
            if events and target.events not in events:
                continue
            run_dir = Path(folder) / str(target.events)
            generate(run_dir, target.events, max(3, target.events // events_a_path))
            best = min((measure(run_dir, others or []) for _ in range(repeat)), key=lambda each: each.seconds)
            verdict = best.verdict
            print(
                _row(
                    f"{verdict.events:,}",
                    f"{verdict.replay.traces:,}",
                    f"{best.seconds:.2f}",
                    f"{target.seconds:.1f}",
                    f"{best.cpu_s:.1f}",
                    f"{best.memory_gb:.2f}",
                    "" if target.memory_gb is None else f"{target.memory_gb:.1f}",
                    f"{verdict.replay.distinct_states:,}",
                    f"{verdict.status}; {verdict.stages}",
                ),
                flush=True,
            )


def _row(*cells: str) -> str:
    widths = (10, 7, 8, 7, 7, 5, 7, 10)
    return " ".join(f"{cell:>{width}}" for cell, width in zip(cells, widths, strict=False)) + f"  {cells[-1]}"


if __name__ == "__main__":
    typer.run(main)
