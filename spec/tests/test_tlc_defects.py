"""The known defects of the bundled TLC do not affect our specs, so results recorded without a remedy still hold."""

import re
import zipfile
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Final

import pytest

from checker.cli.model import SPECS
from checker.specs.modelcheck import model, results
from checker.tla import tlc, tlc_config

LAZY_FUNCTION: Final = "tlc2/value/impl/FcnLambdaValue"
REMEDIES_SINCE: Final = date(2026, 12, 31)
"""The date from which every recorded run used the workarounds for TLC's defects."""
SUITES: Final = model.read_suites(SPECS)
LONG: Final = {
    f"{run.spec}-{run.model}": SUITES[run.spec].model(run.model)
    for run in results.read_runs(SPECS)
    if run.day < REMEDIES_SINCE
}
DEFERRING: Final = "access-keys"  # TLC keeps a function lazy if its domain is a set of records
WALKS: Final = tlc.Walks(count=30, length=60, seed=1)


@pytest.fixture(scope="module")
def trapped(tmp_path_factory: pytest.TempPathFactory) -> tlc.Tool:
    """Return a patched TLC that fails whenever it defers an EXCEPT, which is where its issues 1145 and 1302 begin."""
    tool, folder = tlc.locate(), tmp_path_factory.mktemp("trap")
    with zipfile.ZipFile(tool.jar) as jar, zipfile.ZipFile(folder / "trap.jar", "w") as trap:
        # In both methods takeExcept, `new FcnLambdaValue(this)` becomes `new FcnLambdaValue(null)`.
        code, count = re.subn(rb"(?s)(?<=\x2b\xb6..\xb0\xbb..\x59)\x2a", b"\x01", jar.read(f"{LAZY_FUNCTION}.class"))
        trap.writestr(f"{LAZY_FUNCTION}.class", code)
    tool = replace(tool, patch=folder / "trap.jar")
    (folder / "M.tla").write_text("---- MODULE M ----\nASSUME [[i \\in {1} |-> FALSE] EXCEPT ![1] = TRUE][1]\n====\n")
    (folder / "M.cfg").touch()
    assert count == 2 and not tlc.run(tool, folder / "M.tla", folder / "M.cfg", is_short=True).finished
    return tool


@pytest.mark.deep
@pytest.mark.parametrize("name", [name for name in LONG if name != DEFERRING])
def test_random_behaviours_of_a_long_model_defer_no_except(trapped: tlc.Tool, name: str, tmp_path: Path) -> None:
    bounded, config = LONG[name], tmp_path / "walks.cfg"
    config.write_text(tlc_config.without(bounded.config.read_text(), "SYMMETRY"))
    outcome = tlc.run(trapped, bounded.module, config, is_short=True, libraries=bounded.directories, walks=WALKS)
    assert (outcome.error, outcome.violated, outcome.exit_code) == (None, None, 0)


@pytest.mark.deep
def test_the_model_that_defers_an_except_has_the_same_states_without_the_remedy() -> None:
    for tool in (tlc.locate(), replace(tlc.locate(), patch=None)):
        result = model.check_model(tool, SUITES["access"].model("keys"), workers=1, timeout_s=3600)
        assert (result.problem, result.error) == (None, None)


@pytest.mark.gate
def test_no_model_that_was_recorded_without_the_remedy_checks_liveness() -> None:
    for name, each in LONG.items():
        assert not (
            each.properties and tlc.has_liveness(tlc.locate(), each.module, each.config.read_text(), each.directories)
        ), name
