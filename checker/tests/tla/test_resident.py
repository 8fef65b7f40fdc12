"""A resident TLC gives the results of a new one, whatever it has run before, and ends with its parent."""

import json
import os
import select
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from checker.tla import tlc
from checker.tla.java_isolation import isolation_options, java_environment

pytestmark = pytest.mark.gate

TIMEOUT_S = 60.0
COUNTER = r"VARIABLE x  Init == x = 0  Next == x' = (x + 1) % 6", ""
ENDLESS = "VARIABLE x  Init == x = 0  Next == x' = x + 1", ""
CONFLICTING = (
    (rf'{COUNTER[0]}  V == x % 2  ASSUME PrintT(CHOOSE s \in {{"pear", "quince"}} : TRUE)', "VIEW V"),
    (
        r"CONSTANT V  VARIABLE y  x == 3  Init == y = 0  Next == y < 4 /\ y' = y + 1  I == y < x",
        "CONSTANT V = pear INVARIANT I",
    ),
    (rf'{COUNTER[0]}  ASSUME PrintT(CHOOSE s \in {{"quince", "pear"}} : TRUE) /\ TLCSet(1, 7)', ""),
    (f"{COUNTER[0]}  ASSUME TLCGet(1) = 7", ""),
)
"""Modules of one name with their configurations. They use the same names and strings in different ways."""


@pytest.fixture(scope="module")
def tool() -> Iterator[tlc.Tool]:
    found = tlc.locate(tlc._embedded_jar()).with_resident()
    assert found.resident, "the bundled TLC has changed: review its static state, and update JAR_DIGEST"
    yield found
    found.resident.close()


def run(tool: tlc.Tool, folder: Path, spec: tuple[str, str], timeout_s: float = TIMEOUT_S) -> tlc.TlcResult:
    (folder / "M.tla").write_text(f"---- MODULE M ----\nEXTENDS Integers, TLC\n{spec[0]}\n====\n")
    (folder / "M.cfg").write_text(f"INIT Init NEXT Next {spec[1]}\n")
    return replace(tool.replay(folder / "M.tla", (), 256, timeout_s), seconds=0, log=[])


def test_no_run_affects_a_later_one(tool: tlc.Tool, tmp_path: Path) -> None:
    fresh = [run(replace(tool, resident=None), tmp_path, spec) for spec in CONFLICTING]
    assert [(each.distinct, each.printed) for each in fresh] == [(2, ['"pear"']), (4, []), (6, ['"quince"']), (0, [])]
    assert tool.resident
    before = tool.resident.runs
    assert [run(tool, tmp_path, spec) for spec in CONFLICTING * 2] == fresh * 2
    assert tool.resident.runs - before == 2 * len(CONFLICTING)


BUFFERS_AFTER_RUNS = """
import json, os
from jpype import JClass
from checker.tla import resident_host

state = resident_host._start_java()
for number in range(3):
    state.restore()
    _, exit_code = resident_host._run_tlc(["-fpmem", "0.01", "-metadir", f"states-{number}", "M"], [])
system, file_class = JClass("java.lang.System"), JClass("tlc2.util.BufferedRandomAccessFile")
buffer, pooled = map(file_class.class_.getDeclaredField, ("buff", "numAvailBuffs"))
buffer.setAccessible(True)
pooled.setAccessible(True)

state.restore()
system.gc()
system.runFinalization()
inherited = int(pooled.getInt(None))
files = [file_class("M.tla", "r") for _ in range(100)]
buffers = JClass("java.util.IdentityHashMap")()
for file in files:
    buffers.put(buffer.get(file), file)
print(json.dumps([exit_code, buffers.size(), inherited]), flush=True)
os._exit(0)
"""
"""A program that makes some runs as the host does, collects their garbage, and opens files as the next run would."""


def test_the_files_of_a_run_share_no_buffer_with_each_other_or_with_an_earlier_run(
    tool: tlc.Tool, tmp_path: Path
) -> None:
    (tmp_path / "M.tla").write_text("---- MODULE M ----\nVARIABLE x  Init == x = 0  Next == x' = x\n====\n")
    (tmp_path / "M.cfg").write_text("INIT Init NEXT Next\n")
    assert tool.resident
    java = ("-Xmx256m", "-XX:TieredStopAtLevel=1", f"-Djava.class.path={tool.resident._class_path}")
    host_arguments = ("-", str(tool.resident._libjvm), *java, *isolation_options(tmp_path))
    command = [sys.executable, "-c", BUFFERS_AFTER_RUNS, *host_arguments]
    output = subprocess.check_output(command, cwd=tmp_path, env=java_environment(), timeout=TIMEOUT_S)
    exit_code, distinct, inherited = json.loads(output)
    assert (exit_code, distinct, inherited) == (0, 100, 0)


def test_a_jvm_that_is_late_or_killed_is_replaced(tool: tlc.Tool, tmp_path: Path) -> None:
    assert run(tool, tmp_path, ENDLESS, 0.3).timed_out
    assert run(tool, tmp_path, COUNTER).distinct == 6
    assert tool.resident and tool.resident.process
    tool.resident.process.kill()
    before = tool.resident.runs
    assert [run(tool, tmp_path, COUNTER).distinct for _ in range(2)] == [6, 6]
    assert tool.resident.runs == before + 1


def test_the_time_of_a_replaced_jvm_is_not_counted_twice(tool: tlc.Tool, tmp_path: Path) -> None:
    run(tool, tmp_path, COUNTER)
    assert tool.resident and tool.resident.cpu_s > 0
    tool.resident.close()
    assert tool.resident.cpu_s == 0, "`os.times` now includes this time"


def test_another_release_is_never_resident() -> None:
    assert tlc.Tool(Path("java"), Path("tla2tools.jar"), digest="another").with_resident().resident is None


def test_the_jvm_ends_when_its_parent_is_killed() -> None:
    program = (
        "from checker.tla import tlc; resident = tlc.locate(tlc._embedded_jar()).with_resident().resident; "
        "resident.run(['Missing'], [], None); print(resident.process.pid, flush=True); input()"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout
        host = os.pidfd_open(int(parent.stdout.readline()))
        parent.kill()
    ended, _, _ = select.select([host], [], [], TIMEOUT_S)
    os.close(host)
    assert ended
