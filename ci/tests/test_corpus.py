"""The corpus gets the runs that it requires, and then those that add the most coverage for their cost."""

from pathlib import Path

from ci.corpus import Measurement, choose, read_corpus, requirements, write_corpus
from tracegen.amberio.targets.table import TARGETS


def measured(cpu_s: float, files: str, *required: str) -> Measurement:
    """Return the measurement of a run that covers one line in each file, whose name is one letter of `files`."""
    return Measurement(cpu_s, frozenset(("model", name) for name in required), frozenset((file, "1") for file in files))


def test_two_cheap_runs_are_preferred_to_a_costly_one_that_covers_the_same() -> None:
    runs = {"costly": measured(4, "abcd"), "first": measured(1, "ab"), "second": measured(1, "cd")}
    assert choose(runs, cpu_s=4) == ["first", "second"]


def test_a_run_that_adds_coverage_is_preferred_to_one_that_repeats_a_required_run() -> None:
    runs = {"required": measured(1, "abc", "tags"), "same": measured(1, "abc"), "other": measured(1, "de")}
    assert choose(runs, cpu_s=2) == ["required", "other"]


def test_a_required_run_is_chosen_even_if_it_exceeds_the_time() -> None:
    assert choose({"cheap": measured(1, "abc"), "required": measured(9, "a", "tags")}, cpu_s=2) == ["required"]


def test_every_target_without_fixed_scripts_is_required() -> None:
    generated = {name for name, target in TARGETS.items() if not target.scenarios()}
    assert {target for target, _ in requirements()} == generated - {"cluster"}  # which only rotates three of the others


def test_a_written_corpus_is_read_back(tmp_path: Path) -> None:
    write_corpus(read_corpus(), file := tmp_path / "corpus.toml")
    assert set(read_corpus(file)) == set(read_corpus())
