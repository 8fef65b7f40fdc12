"""A resident TLC gives the results of a new one, whatever it has run before, and ends with its parent."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from checker.tests.processes import ends_within, is_running
from checker.tla import resident, sany, tlc
from checker.tla.java_isolation import isolation_options, java_environment

pytestmark = pytest.mark.deep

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
    assert found.resident
    assert found.digest == resident.JAR_DIGEST, (
        "the bundled TLC has changed: review its static state, and update JAR_DIGEST"
    )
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
    for each in (tool, replace(tool, digest="a release whose classes are loaded for each run")):
        assert run(each, tmp_path, ("(* (* an unclosed comment", "")).error
        assert [run(each, tmp_path, spec) for spec in CONFLICTING[::-1]] == fresh[::-1]
        assert run(each, tmp_path, (f"(* a comment *) {COUNTER[0]}", "")).distinct == 6
    assert tool.resident.runs - before == 2 * (len(CONFLICTING) + 2)


def test_one_jvm_searches_in_either_order_and_parses(
    tool: tlc.Tool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AMBERIO_CACHE_DIR", str(tmp_path))
    tree = r"VARIABLE x  Init == x = 1  Next == x < 4 /\ PrintT(x) /\ x' \in {2 * x, 2 * x + 1}", ""
    assert tool.resident
    before = tool.resident.runs
    orders = ["".join(run(each, tmp_path, tree).printed) for each in (tool, tool.depth_first(), tool)]
    assert orders == ["123", "132", "123"]
    texts = {"M": (tmp_path / "M.tla").read_text()}
    assert list(tool.parser.parse(texts, "M").variables) == ["x"]
    with pytest.raises(sany.SpecError, match="Unknown operator"):
        tool.parser.parse({"M": texts["M"].replace("VARIABLE x", "")}, "M")
    assert tool.resident.runs - before == 5


BUFFERS_AFTER_RUNS = """
import json, os, pathlib, sys
from jpype import JClass
from checker.tla import resident_host

class_path, libjvm, *options = sys.argv[1:]
jvm = resident_host._Jvm(pathlib.Path.cwd(), libjvm, options)
request = {"program": "tlc2.TLC", "directory": os.getcwd(), "class_path": class_path.split(os.pathsep)}
request |= {"properties": {}, "libraries": [], "reuses_classes": True}
for number in range(3):
    exit_code = jvm.run(request | {"arguments": ["-fpmem", "0.01", "-metadir", f"states-{number}", "M"]})["exit_code"]
loader = jvm._restored_loader(request)
system, file_class = JClass("java.lang.System"), JClass("tlc2.util.BufferedRandomAccessFile", loader=loader)
buffer, pooled = map(file_class.class_.getDeclaredField, ("buff", "numAvailBuffs"))
buffer.setAccessible(True)
pooled.setAccessible(True)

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
    java = ("-Xmx256m", "-XX:TieredStopAtLevel=1", *isolation_options(tmp_path))
    host_arguments = (os.pathsep.join(map(str, tool.jars)), str(tool.resident._libjvm), *java)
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


def test_the_jvm_ends_when_its_parent_is_killed() -> None:
    program = (
        "from checker.tla import resident, tlc; tool = tlc.locate().with_resident(); "
        "tool.resident.run(resident.Request('tlc2.TLC', ['Missing'], '/', [str(tool.jar)]), None); "
        "print(tool.resident.process.pid, flush=True); input()"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout
        host = int(parent.stdout.readline())
        assert is_running(host)
        parent.kill()
    assert ends_within(host, TIMEOUT_S)
