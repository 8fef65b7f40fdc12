"""The rows that `checker model --record` keeps of long models, and the page that shows them."""

from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.specs.modelcheck import model, results
from checker.tests.specs.modelcheck.test_model import CONFIG, COUNTER, Write, counter, run_command

pytestmark = pytest.mark.gate

__all__ = ["counter"]

HELD = model.ModelResult("deep", "", distinct_states=4, seconds=1)


@pytest.fixture
def specs(counter: Write) -> Path:
    """Write the counter spec with a long model, a theorem, an instantiated module and an unused module."""
    specs = counter(counter=COUNTER.replace("Next ==", "L == INSTANCE Labels\nNext =="))
    (specs / "counter/CounterMC.deep.cfg").write_text(CONFIG)
    for name in ("Labels", "Unused"):
        (specs / f"counter/{name}.tla").write_text(f'---- MODULE {name} ----\nLabel == "(* a *)"\n====\n')
    edit(specs, "CounterMC.tla", "====", "THEOREM ItNeverPassesTheTop == Spec => []Small\n====")
    return specs


def edit(specs: Path, file: str, old: str, new: str) -> None:
    text = (specs / "counter" / file).read_text()
    assert old in text
    (specs / "counter" / file).write_text(text.replace(old, new))


def recorder(specs: Path) -> results.LongRunRecorder:
    return results.LongRunRecorder(specs, "counter", model.read_suite("counter", specs))


def is_current(specs: Path) -> bool:
    deep = model.read_suite("counter", specs).model("deep")
    return results.current_run(results.read_runs(specs), "counter", deep) is not None


@pytest.mark.deep
def test_each_model_leaves_a_row_and_the_page_shows_it(specs: Path) -> None:
    assert run_command(specs, "--deep", "--record")[0] == 0
    run, small = results.read_runs(specs)
    assert (run.model, run.distinct_states, small.model) == ("deep", 4, "small") and run.tlc[0].isdigit()
    page = (specs / "RESULTS.md").read_text()
    assert "| It never passes the top | `Small` | small, deep | 1 |" in page
    assert f"| deep | Counts to three. | 4 | holds: {run.day}" in page


@pytest.mark.parametrize(
    ("file", "old", "new", "is_stale"),
    [
        ("CounterMC.tla", "x <= Top", "x < Top", True),
        ("Counter.tla", "x + 1", "x + 2", True),
        ("Labels.tla", "(* a *)", "(* b *)", True),
        ("CounterMC.deep.cfg", "Top = 3", "Top = 4", True),
        ("CounterMC.deep.cfg", "states: 4", "states: 5", True),
        ("Counter.tla", "VARIABLE x", "(* A (* nested *)\n comment. *)\nVARIABLE x \\* another", False),
        ("Unused.tla", "Label", "Name", False),
    ],
)
def test_a_row_is_stale_exactly_if_the_model_changes(
    specs: Path, file: str, old: str, new: str, is_stale: bool
) -> None:
    recorder(specs).record(HELD)
    edit(specs, file, old, new)
    assert is_current(specs) != is_stale
    (row,) = (line for line in results.results_page(specs).splitlines() if line.startswith("| deep |"))
    assert ("stale" in row) == is_stale


def test_a_search_that_did_not_end_leaves_no_row_and_a_violation_deletes_the_row(specs: Path) -> None:
    recorder(specs).record(model.ModelResult("deep", "", 4, 1, error="TLC was stopped"))
    assert not is_current(specs)
    recorder(specs).record(HELD)
    recorder(specs).record(model.ModelResult("deep", "", 4, 1, problem="Small is violated"))
    assert not is_current(specs)


def test_a_model_that_is_edited_during_its_run_is_not_recorded(specs: Path) -> None:
    started = recorder(specs)
    edit(specs, "Counter.tla", "x + 1", "x + 2")
    with pytest.raises(CannotCheck, match="edited during the run"):
        started.record(HELD)


def test_a_malformed_row_is_reported_with_what_to_do(specs: Path) -> None:
    (specs / results.LONG_RUNS).write_text("spec,model\ncounter,deep\n")
    code, output = run_command(specs, "--record")
    assert code == 2 and "delete the row" in output
