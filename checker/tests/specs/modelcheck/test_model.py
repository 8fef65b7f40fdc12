"""`checker model` on small specs that are each wrong in one way; always with the real TLC."""

from collections.abc import Callable
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.errors import CannotCheck
from checker.specs.modelcheck import model

pytestmark = pytest.mark.gate

COUNTER = """---- MODULE Counter ----
EXTENDS Integers
VARIABLE x
Next == x < 3 /\\ x' = x + 1
Spec == x = 0 /\\ [][Next]_x
====
"""
COUNTER_MC = """---- MODULE CounterMC ----
EXTENDS Counter
CONSTANT Top
Small == x <= Top
NotNegative == x >= 0
====
"""
CONFIG = """\\* Counts to three.
\\* distinct states: 4
CHECK_DEADLOCK FALSE
SPECIFICATION Spec
CONSTANT Top = 3
INVARIANTS
    Small
"""
MUTANT = """[[mutant]]
name = "counts-on"
model = "small"
module = "Counter"
find = 'x < 3'
replace = 'x < 5'
breaks = "Small"
why = "it must stop"
"""

Write = Callable[..., Path]


@pytest.fixture
def counter(tmp_path: Path) -> Write:
    """Write a spec with one valid model and one valid spec mutant, except for the changes requested."""

    def write(config: str = CONFIG, mutants: str = MUTANT, counter: str = COUNTER) -> Path:
        for name, text in {
            "counter/Counter.tla": counter,
            "counter/CounterMC.tla": COUNTER_MC,
            "counter/models/CounterMC.small.cfg": config,
            "counter/mutants.toml": mutants,
        }.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(text)
        return tmp_path

    return write


def run_command(specs: Path, *options: str) -> tuple[int, str]:
    result = CliRunner().invoke(app, ["model", "--spec", "counter", "--specs", str(specs), "--workers", "1", *options])
    return result.exit_code, " ".join(result.output.split())


@pytest.mark.deep
@pytest.mark.parametrize(
    ("line", "default", "expected"),
    [
        ("", "", (1, "deadlock reached")),
        ("CHECK_DEADLOCK TRUE", "check_deadlock = false", (1, "deadlock reached")),
        ("", "check_deadlock = false", (0, "not checked: deadlock")),
    ],
)
def test_a_deadlock_is_an_error_unless_it_is_switched_off(
    counter: Write, line: str, default: str, expected: tuple[int, str]
) -> None:
    specs = counter(CONFIG.replace("CHECK_DEADLOCK FALSE", line), f"{default}\n{MUTANT}")
    code, output = run_command(specs, "--only", "small")
    assert code == expected[0] and expected[1] in output and "TLC 2." in output


@pytest.mark.deep
@pytest.mark.parametrize(
    ("checks", "code", "expected"),
    [
        ("CHECK_DEADLOCK FALSE INVARIANT Small", 0, "Own: checked: Small"),
        ("CHECK_DEADLOCK FALSE PROPERTY Ends", 1, "model Own: a temporal property is violated: Ends"),
        ("", 1, "model Own: deadlock reached"),
    ],
)
def test_any_module_is_checked_without_spec_mutants_or_a_number_of_states(
    counter: Write, monkeypatch: pytest.MonkeyPatch, checks: str, code: int, expected: str
) -> None:
    monkeypatch.chdir(counter())
    Path("Own.tla").write_text("---- MODULE Own ----\nEXTENDS CounterMC\nEnds == <>(x = 3)\n====\n")
    Path("Own.cfg").write_text(f"SPECIFICATION Spec CONSTANT Top = 3 {checks}")
    result = CliRunner().invoke(app, ["model", "Own.tla", "--library", "counter"])
    assert result.exit_code == code and expected in result.output and "spec mutant" not in result.output


def test_without_a_file_of_spec_mutants_the_command_for_one_model_is_suggested(counter: Write) -> None:
    specs = counter()
    (specs / "counter/mutants.toml").unlink()
    code, output = run_command(specs)
    assert code == 2 and "CounterMC.tla --config" in output


@pytest.mark.deep
def test_a_correct_spec_exits_with_0(counter: Write) -> None:
    code, output = run_command(counter())
    assert "model small 4" in output
    assert "refuted by Small in small" in output
    assert code == 0


def test_a_violated_invariant_exits_with_1_and_shows_the_behaviour(counter: Write) -> None:
    code, output = run_command(counter(config=CONFIG.replace("Top = 3", "Top = 1"), mutants="mutant = []"))
    assert "no spec mutant breaks it" not in output and "models: 0 of 1 passed" in output
    assert "Small is violated" in output and "x = 2" in output
    assert code == 1


@pytest.mark.deep
def test_a_model_with_another_number_of_states_than_promised_exits_with_1(counter: Write) -> None:
    code, output = run_command(counter(config=CONFIG.replace("states: 4", "states: 5")))
    assert "4 distinct states, but CounterMC.small.cfg promises 5" in output
    assert code == 1


@pytest.mark.deep
def test_a_model_that_promises_no_number_of_states_exits_with_1(counter: Write) -> None:
    code, output = run_command(counter(config=CONFIG.replace("distinct states", "states")))
    assert r"add \* distinct states: 4" in output
    assert code == 1


@pytest.mark.deep
def test_a_spec_mutant_that_is_not_refuted_exits_with_1(counter: Write) -> None:
    code, output = run_command(counter(mutants=MUTANT.replace("x < 5", "x < 2")))
    assert "TLC did not refute it: Small holds in all 3 states" in output
    assert code == 1


@pytest.mark.deep
def test_an_invariant_that_no_spec_mutant_breaks_exits_with_1(counter: Write) -> None:
    code, output = run_command(counter(config=CONFIG + "    NotNegative\n"))
    assert "NotNegative: no spec mutant breaks it" in output
    assert code == 1


def test_a_spec_mutant_is_refuted_by_the_invariant_that_it_names_alone(counter: Write) -> None:
    """The spec mutant breaks Small but names NotNegative: that another invariant is violated does not count."""
    specs = counter(config=CONFIG + "    NotNegative\n", mutants=MUTANT.replace('"Small"', '"NotNegative"'))
    code, output = run_command(specs, "--only", "counts-on")
    assert "NotNegative holds in all 6 states" in output
    assert code == 1


@pytest.mark.parametrize(
    ("mutants", "expected"),
    [
        (MUTANT.replace("'x < 3'", "'x < 9'"), "must occur once, on one line, in Counter.tla; found 0"),
        (MUTANT.replace("'x < 3'", "'x'"), "must occur once, on one line, in Counter.tla; found 8"),
        (MUTANT.replace('"Counter"', '"Other"'), "Other.tla"),
        (MUTANT.replace('"small"', '"big"'), "there is no model 'big'; there are small"),
        (MUTANT.replace('"Small"', '"Large"'), "the model 'small' does not check 'Large'"),
        (MUTANT.replace("why = ", "because = "), "because"),
        ("[[mutant", "mutants.toml"),
    ],
)
def test_a_spec_mutant_that_cannot_be_made_exits_with_2_and_says_why(
    counter: Write, mutants: str, expected: str
) -> None:
    code, output = run_command(counter(mutants=mutants))
    assert expected in output
    assert code == 2


def test_a_spec_that_does_not_parse_exits_with_2(counter: Write) -> None:
    code, output = run_command(counter(counter=COUNTER.replace("x + 1", "y + 1")))
    assert "Unknown operator: `y'" in output
    assert code == 2


@pytest.mark.deep
@pytest.mark.usefixtures("late_tlc")
@pytest.mark.parametrize("name", ["small", "counts-on"])
def test_a_search_that_does_not_end_in_time_neither_confirms_a_model_nor_refutes_a_spec_mutant(
    counter: Write, name: str
) -> None:
    code, output = run_command(counter(), "--only", name, "--timeout", "60")
    assert "could not check" in output and "TLC was stopped after 60 s, its time limit" in output
    assert code == 2


def test_a_spec_without_models_cannot_be_checked(tmp_path: Path) -> None:
    with pytest.raises(CannotCheck, match="no model of the spec 'other'"):
        model.find_models("other", tmp_path)


def test_narrowing_a_configuration_to_one_check_keeps_its_other_settings() -> None:
    config = "\\* Head.\nSPECIFICATION S\nCONSTANTS\n    A = 1 \\* why\n    B <- C\nINVARIANTS\n    I J\nCONSTRAINT K\n"
    assert model.checking_only(config, "J").split() == [
        *config.replace("INVARIANTS\n    I J", "").split(),
        "INVARIANT",
        "J",
    ]
    narrowed = model.checking_only("SPECIFICATION S\nINVARIANT I\nPROPERTIES L M\n", "M")
    assert narrowed.split() == ["SPECIFICATION", "S", "PROPERTY", "M"]
