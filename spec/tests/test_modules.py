"""Every TLA+ module of our specs parses without errors or warnings."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from checker.cli.model import SPECS
from checker.replay.trace_data import data_module
from checker.specs.modelcheck.model import module_folders
from checker.tla import tlc
from checker.tla.libraries import module_texts, write_modules
from checker.trace import manifest as manifests
from checker.trace.load import load
from checker.trace.pack import Packer

pytestmark = pytest.mark.gate

SILENT = ("Parsing file ", "Semantic processing of module ", "****** SANY2")
TRACE_ENDS = """---- MODULE TraceEnds ----
EXTENDS Integers, Sequences, TLC
PairBase == 4
Size_node == 3
StatesMax == 1
Ends == <<>>
====
"""


def write_generated_modules(folder: Path) -> None:
    """Write the modules TraceData and TraceEnds, as the checker would generate them for an empty run."""
    start = {"node": "n1", "incarnation": 1, "seq": 1, "time_ms": 1, "event": "Start"}
    (folder / "traces").mkdir()
    (folder / "traces/n1.1.ndjson").write_text(
        json.dumps({**start, "schema": 3, "cluster_id": "c", "nodes": ["n1"]}) + "\n"
    )
    manifest = manifests.read(SPECS / "membership/manifest.toml")  # it has the events of the register, too
    (folder / "TraceData.tla").write_text("".join(data_module(Packer(manifest, load(folder, manifest)), [])))
    (folder / "TraceEnds.tla").write_text(TRACE_ENDS)


def parse(folder: Path, modules: list[Path]) -> list[str]:
    """Run the TLA+ parser SANY on modules, and return its output lines except for progress messages."""
    tool = tlc.locate()
    command = [str(tool.java), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={folder}"]
    command += [f"-DTLA-Library={folder}", "-cp", str(tool.jar), "tla2sany.SANY", *(str(path) for path in modules)]
    done = subprocess.run(command, cwd=modules[0].parent, capture_output=True, text=True, timeout=120)
    assert all(f"Semantic processing of module {path.stem}\n" in done.stdout for path in modules), done.stdout
    return [line for line in (done.stdout + done.stderr).splitlines() if line and not line.startswith(SILENT)]


def test_every_module_parses_without_a_warning(tmp_path: Path) -> None:
    """The proofs are left to `make proof`, because they extend the library of TLAPS."""
    write_generated_modules(tmp_path)
    texts = {name: text for name, text in module_texts(module_folders(SPECS)).items() if not name.endswith("Proof")}
    assert parse(tmp_path, sorted(write_modules(texts, tmp_path / "specs").iterdir())) == []


def test_modules_and_models_fit_into_120_columns_and_their_comment_boxes_into_100() -> None:
    for path in (*SPECS.rglob("*.tla"), *SPECS.rglob("*.cfg")):
        lines = path.read_text().splitlines()
        assert [line for line in lines if len(line) > (100 if line.startswith("(*") else 120)] == [], path.name


def test_the_parser_warns_of_a_name_that_two_modules_define(tmp_path: Path) -> None:
    for name in ("A", "B"):
        (tmp_path / f"{name}.tla").write_text(f"---- MODULE {name} ----\nBoth == {name!r}\n====\n".replace("'", '"'))
    (tmp_path / "C.tla").write_text("---- MODULE C ----\nEXTENDS A, B\n====\n")
    assert any("Both" in line for line in parse(tmp_path, [tmp_path / "C.tla"]))


def test_no_module_leaves_the_precedence_of_subset_open() -> None:
    """A current TLC refuses `SUBSET S \\ T` without parentheses, although the bundled one reads it."""
    is_open = re.compile(r"(?<!\()\b(?:SUBSET|UNION) [\w.]+ \\ ")
    assert [file.name for file in SPECS.rglob("*.tla") if is_open.search(file.read_text())] == []
