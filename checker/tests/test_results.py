"""The logs that `checker model --keep-logs` keeps, and the page that it writes from them."""

from pathlib import Path

import pytest

from checker import model, results
from checker.errors import CannotCheck
from checker.model_command import SPECS
from checker.tests.test_model import COUNTER, TWIN, Write, counter, run_command

__all__ = ["counter"]


def test_the_page_has_what_tlc_counted_and_the_log_how_to_repeat_it(counter: Write) -> None:
    specs = counter()
    module = specs / "tla/CounterMC.tla"
    module.write_text(
        module.read_text().removesuffix("====\n") + "THEOREM ItNeverPassesTheTop == Spec => []Small\n====\n"
    )
    assert run_command(specs, "--keep-logs")[0] == 0
    page = (specs / "RESULTS.md").read_text()
    assert "| It never passes the top | `Small` | small | 1 |" in page
    assert "| small | Counts to three. | 4 | 4 | 4 |" in page
    assert "| counts-on | it must stop | small | `Small` | 5 |" in page
    log = (specs / "logs/counter/small.log").read_text()
    assert "command: checker model --spec counter --only small\n" in log
    assert "4 distinct states found, 0 states left on queue." in log
    assert str(specs) not in log


def test_the_log_of_a_twin_has_the_steps_that_refute_it_without_the_states(counter: Write) -> None:
    specs = counter()
    run_command(specs, "--keep-logs")
    log = (specs / "logs/counter/twins/counts-on.log").read_text()
    assert "Counter: x < 5 instead of x < 3" in log
    assert "Invariant Small is violated" in log
    assert "5: <Next line 4" in log and "x = 4" not in log


def test_what_did_not_end_is_named_apart(counter: Write) -> None:
    specs = counter(counter=COUNTER.replace("x + 1", "y + 1"))
    assert run_command(specs, "--keep-logs", "--only", "small")[0] == 2
    before, _, after = (
        (specs / "RESULTS.md")
        .read_text()
        .partition("No run of these has ended yet, so the page shows nothing of them:")
    )
    assert "| small |" not in before
    assert "- small: " in after and "Unknown operator" in after


def test_logs_of_twins_that_are_gone_are_deleted(counter: Write) -> None:
    run_command(counter(), "--keep-logs")
    specs = counter(twins=TWIN.replace("counts-on", "goes-on"))
    run_command(specs, "--keep-logs", "--only", "small")
    assert not (specs / "logs/counter/twins/counts-on.log").exists()


def test_a_file_that_is_no_log_is_reported_with_what_to_do(tmp_path: Path) -> None:
    (tmp_path / "x.log").write_text("model: x\n---\n")
    with pytest.raises(CannotCheck, match="run the model again with --keep-logs"):
        results.read_log(tmp_path / "x.log")


@pytest.mark.parametrize(
    "path", sorted((SPECS / "logs").glob("*/*.log")), ids=lambda path: f"{path.parent.name}-{path.stem}"
)
def test_a_kept_log_has_as_many_states_as_its_model_promises(path: Path) -> None:
    log = results.read_log(path)
    promised = model.read_suite(log.run.spec, SPECS).model(log.run.model).states
    assert not log.run.ended or log.distinct == promised, f"run: {log.run.command} --keep-logs"


@pytest.mark.parametrize(
    "spec",
    [
        pytest.param("register", marks=pytest.mark.deep),
        "tiering",
        "quota",
        "bucket",
        "volume",
        "logtiering",
        "access",
        "keyrotation",
        "retention",
        "outbox",
        "catalog",
        "s3",
    ],
)
def test_every_check_of_a_model_belongs_to_a_promise(spec: str) -> None:
    """Except for types, and for the checks that a model takes only steps of the protocol."""
    for bounded in model.read_suite(spec, SPECS).models:
        for check in bounded.checks:
            assert results.promises(bounded, check) or check.endswith(("TypeOK", "Steps", "Spec")), bounded.name
