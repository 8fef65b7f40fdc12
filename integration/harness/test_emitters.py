"""The emitters of all four languages keep the promises of docs/verify/traces.md, as the checker reads their files.

Each has a driver in emitters/, with the arguments `DIRECTORY NODE TICKS COUNT:CAUSE...`. It first tries an event with a
reserved field. One thread for each COUNT:CAUSE then continues that lane of a relay, and prints the id of each Tick,
until it is done or a write fails. The driver prints `waiting`; when its input ends, it tries to emit Last, and closes.
"""

import itertools
import os
import resource
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from checker.emitters.python.amberio_trace import Trace
from checker.trace import manifest as manifests
from checker.trace.load import Event, load
from checker.verify import Options, verify
from integration.support.packages import ROOT, need

pytestmark = pytest.mark.gate

DRIVERS = ROOT / "integration/harness/emitters"
MANIFEST = DRIVERS / "relay.toml"
SAMPLE = {"text": '"\\\n\0\x1f\u00e9\U0001f600', "none": None, "yes": True, "list": [-1, 2**63 - 1]}
LANES = "0123"
ENDLESS = 10**9
PIP = "-m pip install --quiet --no-index --no-build-isolation --disable-pip-version-check --target . ./python"
TOOLCHAINS = {  # what it needs, how its driver is built, and how that is run
    "python": ((), [sys.executable, *PIP.split()], [sys.executable, "-BES", "driver.py"]),  # -S: no other package
    "go": (("go=golang-go",), ["go", "build", "driver.go"], ["./driver"]),
    "rust": (("rustc",), ["rustc", "--edition=2024", "driver.rs"], ["./driver"]),
    "java": (
        ("javac=default-jdk-headless",),
        ["javac", "-J-XX:TieredStopAtLevel=1", "--release", "11", "-d", ".", "Driver.java", "java/AmberioTrace.java"],
        ["java", "-XX:-UsePerfData", "-XX:TieredStopAtLevel=1", "-cp", ".", "Driver"],
    ),
}


@dataclass(frozen=True)
class Driver:
    """A built test program that writes a trace with the emitter of one language."""

    command: Sequence[str]
    folder: Path

    @contextmanager
    def started(self, run: Path, node: str, ticks: int, free_bytes: int = 1 << 30) -> Iterator[subprocess.Popen[str]]:
        """Start the driver after the run's last events, and yield its process.

        The kernel truncates the write that takes the trace file beyond `free_bytes`.
        """
        found = events(run)
        last = [max((each.fields.get("count", 0), each.id) for each in found if each.key == lane) for lane in LANES]
        arguments = [str(run / "traces"), node, str(ticks), *(f"{count}:{cause}" for count, cause in last)]
        with subprocess.Popen(
            ["prlimit", f"--fsize={free_bytes}:", *self.command, *arguments],
            cwd=self.folder,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            restore_signals=False,  # SIGXFSZ stays ignored
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def finish(self, run: Path, node: str, ticks: int, free_bytes: int = 1 << 30) -> str:
        """Run the driver until it exits, and return its output."""
        with self.started(run, node, ticks, free_bytes) as process:
            return process.communicate(timeout=120)[0]

    def kill(self, run: Path, node: str, after: int) -> list[str]:
        """Run the driver, kill it after at least `after` ticks, and return the event ids that it printed."""
        with self.started(run, node, ENDLESS) as process:
            lines = list(itertools.islice(process.stdout, after))
            process.kill()
            return [line.strip() for line in (*lines, *process.stdout) if line.endswith("\n")]


@pytest.fixture(
    scope="module", params=["python", *(pytest.param(name, marks=pytest.mark.deep) for name in ("go", "rust", "java"))]
)
def driver(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Driver:
    tools, build, command = TOOLCHAINS[request.param]
    need("prlimit=util-linux", *tools)
    folder = tmp_path_factory.mktemp(request.param)
    for source in (ROOT / "checker/emitters", DRIVERS):
        shutil.copytree(source, folder, dirs_exist_ok=True)
    environment = {**os.environ, "GO111MODULE": "off", "GOCACHE": str(folder / "cache")}
    subprocess.run(build, cwd=folder, env=environment, check=True)
    return Driver(command, folder)


@pytest.fixture
def run(tmp_path: Path) -> Path:
    """A run whose lanes were opened by the ten lines of shell in the documentation."""
    (tmp_path / "traces").mkdir()
    section = (ROOT / "docs/verify/traces.md").read_text(encoding="utf-8").partition("### The format")[2]
    emitter = section.split("```sh\n")[1].split("```")[0]
    opening = "".join(f"""emit Open '"lane":"{lane}"'\n""" for lane in LANES)
    subprocess.run(
        ["sh", "-c", f'traces=traces node=shell\n{emitter}{opening}emit Last "" $id'], cwd=tmp_path, check=True
    )
    return tmp_path


def events(run: Path, node: str | None = None) -> list[Event]:
    return [event for event in load(run, manifests.read(MANIFEST)).events() if node in (None, event.node)]


def test_threads_write_whole_events_with_their_values_unchanged(driver: Driver, run: Path) -> None:
    *printed, _ = driver.finish(run, "a", 500).split()
    start, *ticks, last, stop = events(run, "a")
    assert (start.kind, len(ticks), last.kind, stop.kind) == ("Start", 500 * len(LANES), "Last", "Stop")
    assert sorted(printed) == sorted(tick.id for tick in ticks)
    assert all(tick.fields["sample"] == SAMPLE for tick in ticks)


def test_every_event_whose_id_was_returned_survives_a_kill(driver: Driver, run: Path) -> None:
    printed = [event_id for after in (1, 30, 300) for event_id in driver.kill(run, "a", after)]
    assert len(set(printed)) == len(printed) >= 331
    assert set(printed) <= {event.id for event in events(run)}


def test_nothing_follows_a_torn_line_even_if_there_is_free_space_again(driver: Driver, run: Path) -> None:
    with driver.started(run, "a", ENDLESS, free_bytes=1000) as process:
        printed = {line.strip() for line in itertools.takewhile("waiting\n".__ne__, process.stdout)}
        resource.prlimit(process.pid, resource.RLIMIT_FSIZE, resource.getrlimit(resource.RLIMIT_FSIZE))
        process.communicate(timeout=120)
    assert (run / "traces/a.1.ndjson").stat().st_size == 1000
    assert printed and printed <= {event.id for event in events(run)}


def test_a_torn_first_line_leaves_no_file(driver: Driver, run: Path) -> None:
    assert "too large" in driver.finish(run, "a", 1, free_bytes=20)
    assert [file.name for file in (run / "traces").iterdir()] == ["shell.1.ndjson"]


def test_a_name_that_would_leave_the_directory_is_refused(driver: Driver, run: Path) -> None:
    assert "use letters, digits" in driver.finish(run, "../a", 1)


@pytest.mark.deep
def test_tlc_accepts_a_relay_across_nodes_kills_and_torn_lines(driver: Driver, run: Path) -> None:
    driver.kill(run, "b", after=20)
    driver.finish(run, "a", ENDLESS, free_bytes=400)  # about the middle of its third line
    driver.finish(run, "b", 5)
    driver.finish(run, "a", 5)
    verdict = verify(run, Options(MANIFEST, jvms=1))
    assert (verdict.status, verdict.replay.traces, verdict.replay.canary) == ("accepted", len(LANES), True), verdict
    assert verdict.events > 60
    assert any("a.1.ndjson" in note and "truncated" in note for note in verdict.notes)


@pytest.mark.deep
def test_the_checker_reads_a_file_that_is_torn_at_any_byte_after_its_first_line(run: Path) -> None:
    with Trace(run / "traces", "a") as trace:
        trace.emit("Tick", "shell.1.2", lane="0", count=1, sample=SAMPLE)
    whole = trace.path.read_bytes()
    for size in range(whole.index(b"\n") + 1, len(whole)):
        trace.path.write_bytes(whole[:size])
        assert len(events(run, "a")) == whole[: size + 1].count(b"\n")


@pytest.mark.parametrize("value", [float("nan"), b"bytes", "\ud800"], ids=ascii)
def test_a_python_value_that_is_not_json_leaves_no_hole(run: Path, value: object) -> None:
    with Trace(run / "traces", "a") as trace, pytest.raises((TypeError, ValueError)):
        trace.emit("Last", value=value)
    assert [event.kind for event in events(run, "a")] == ["Start", "Stop"]


def test_a_forked_child_cannot_write_to_its_parents_trace(run: Path) -> None:
    code = f"import os; from {Trace.__module__} import Trace\n"
    code += f"with Trace({str(run / 'traces')!r}, 'a') as trace: os.wait() if os.fork() else trace.emit('Last')"
    assert b"belongs to the parent" in subprocess.run([sys.executable, "-c", code], capture_output=True).stderr
    assert [event.kind for event in events(run, "a")] == ["Start", "Stop"]
