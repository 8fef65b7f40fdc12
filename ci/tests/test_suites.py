"""Each suite runs the tests that it should, and passes only if they all pass the first time."""

import re
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

pytestmark = pytest.mark.gate

ROOT = Path(__file__).resolve().parents[2]
HEAD = """
import pytest
from pathlib import Path
from hypothesis import given, settings, strategies as st

def note(word):
    with open("ran", "a") as file:
        print(word, file=file)
"""
MARKED = """
@settings(max_examples=50)
@given(st.integers())
def test_property(number): note("example")

def test_sized(is_small): note("small" if is_small else "full")

@pytest.mark.clients
def test_client(): note("client")

@pytest.mark.clients
@pytest.mark.deep
def test_long_client(): note("long")
"""
SEARCHING = """
import botocore.session, botocore.utils

def test_it():
    if botocore.session.Session().get_credentials(): note("credentials")
    if botocore.utils.get_environ_proxies("http://127.0.0.1:9000"): note("proxy")
"""
DEPRECATED = """
import os, subprocess, sys, warnings

@pytest.mark.parametrize("module", ["impl.node", "botocore.auth"])
def test_call(module):
    warnings.warn_explicit("old", DeprecationWarning, "file.py", 1, module)
    note(module)

def test_command():
    subprocess.run([sys.executable, "-c", "import warnings; warnings.warn('old', DeprecationWarning)"], check=True)
    note("command")

def test_fork():
    os.fork() or os._exit(0)
    note("fork")
"""
MANY_CASES = """
@pytest.mark.parametrize("case", range(40))
def test_case(case): note(case)
"""
GENERATED = """
import random

AT_IMPORT = random.random()

def test_other():
    import literals
    random.random()

@settings(max_examples=1000)
@given(st.integers())
def test_property(number): note(number)

def test_random(): note(f"{AT_IMPORT},{random.random()},{hash('text')}")
"""
INTERRUPTED = """
def test_first():
    note("first")
    assert {} or Path("tried").exists()

def test_second():
    if not Path("tried").exists():
        Path("tried").touch()
        raise KeyboardInterrupt
    note("second")
"""
Run = Callable[..., tuple[int, Counter[str], str]]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Return a function that runs pytest on the source of a test module, in a new git repository.

    The function returns the exit code, a count of each word that the tests recorded, and the output.
    """
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text("*\n!test_it.py\n")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))

    def run(tests: str, *options: str) -> tuple[int, Counter[str], str]:
        (tmp_path / "test_it.py").write_text(HEAD + tests)
        (tmp_path / "ran").write_text("")
        command = [sys.executable, "-m", "pytest", "-p", "ci.suites", "-p", "ci.fixed_inputs", *options]
        ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
        return ended.returncode, Counter((tmp_path / "ran").read_text().split()), ended.stdout + ended.stderr

    return run


@pytest.mark.deep
@pytest.mark.parametrize(
    ("options", "ran"),
    [
        ((), {"example": 10, "small": 1}),
        (("--suite=gate",), {"client": 1}),
        (("--suite=deep",), {"example": 50, "full": 1, "client": 1, "long": 1}),
    ],
)
def test_a_suite_runs_its_tests_at_its_size(run: Run, options: tuple[str, ...], ran: dict[str, int]) -> None:
    assert run(MARKED, *options)[:2] == (0, ran)


@pytest.mark.deep
def test_generated_inputs_are_repeatable_and_independent_of_the_commit_and_of_other_tests(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "literals.py").write_text(f"NUMBERS = {list(range(7000, 7100))}")
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    monkeypatch.delenv("CI", raising=False)
    code, first, _ = run(GENERATED, "--suite=test", "-n1")
    git = ["git", "-C", str(tmp_path), "-c", "user.name=test", "-c", "user.email=test@example.com"]
    subprocess.run([*git, "commit", "--quiet", "--allow-empty", "--message=first"], check=True)
    monkeypatch.setenv("CI", "true")
    assert code == 0 and len(first) > 100
    assert run(GENERATED, "--suite=test", "-n1", "-k", "not other")[1] == first


@pytest.mark.deep
def test_an_area_runs_only_the_tests_in_its_folders(run: Run, tmp_path: Path) -> None:
    for folder in ("impl/node", "impl/api", "impl/services/recovery"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / f"test_{Path(folder).name}.py").write_text(f"{HEAD}\ndef test_it(): note({folder!r})")
    assert run(MARKED, "--area=apis")[:2] == (0, {"impl/api": 1})


@pytest.mark.parametrize(
    "tests",
    [
        "@pytest.mark.gate\ndef test_it(): pytest.skip('no engine')",
        "@pytest.mark.gate\ndef test_it(): pytest.xfail('no engine')",
        "pytest.skip('no engine', allow_module_level=True)",
    ],
    ids=["skip", "xfail", "module"],
)
def test_a_test_that_does_not_run_fails_the_gate(run: Run, tests: str) -> None:
    code, _, output = run(tests, "--suite=gate")
    assert code in (1, 2) and "no engine" in output


@pytest.mark.deep
def test_the_gate_allows_only_a_strictly_expected_failure_of_a_listed_defect(run: Run, tmp_path: Path) -> None:
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/known-issues.md").write_text("### Listed\n")
    test = "@pytest.mark.gate\n@pytest.mark.xfail(strict={}, reason={!r})\ndef test_{}(): assert False\n"
    tests = test.format(True, "Listed", "a") + test.format(False, "Listed", "b") + test.format(True, "Other", "c")
    assert "2 failed, 1 xfailed" in run(tests, "--suite=gate")[2]


@pytest.mark.deep
def test_the_shards_run_each_test_once(run: Run) -> None:
    first, second = (run(MANY_CASES, "--suite=deep", f"--shard={shard}/2")[1] for shard in (1, 2))
    assert first and second and list((first + second).values()) == [1] * 40
    assert "use K/N" in run(MANY_CASES, "--shard=3/2")[2]


@pytest.mark.deep
def test_the_shards_of_a_small_suite_import_each_module_once(run: Run, tmp_path: Path) -> None:
    for number in range(8):
        (tmp_path / f"test_{number}.py").write_text(f"{HEAD}\nnote('module-{number}')\n{MANY_CASES}")
    first, second = (run("", "--suite=test", f"--shard={shard}/2")[1] for shard in (1, 2))
    once = {f"module-{number}": 1 for number in range(8)}
    assert first and second and first + second == once | {str(case): 8 for case in range(40)}


@pytest.mark.deep
@pytest.mark.parametrize("passes", [True, False])
def test_a_resumed_run_keeps_each_first_result_until_the_sources_change(run: Run, passes: bool) -> None:
    tests, options = INTERRUPTED.format(passes), ("--suite=deep", "--journal=journal")
    assert run(tests, *options)[:2] == (pytest.ExitCode.INTERRUPTED, {"first": 1})
    assert run(tests, *options, "-n1")[:2] == (0 if passes else 1, {"second": 1})
    assert run(tests, *options)[:2] == (0 if passes else 1, {})
    assert run(tests + "# changed", *options)[:2] == (0, {"first": 1, "second": 1})


@pytest.mark.parametrize("suite", ["test", "deep"])
def test_no_test_finds_the_users_credentials_or_sends_local_requests_to_a_proxy(
    suite: str, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/credentials").write_text("[default]\naws_access_key_id = a\naws_secret_access_key = b\n")
    monkeypatch.delenv("AWS_SHARED_CREDENTIALS_FILE")
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "HTTP_PROXY"):
        monkeypatch.setenv(name, "of-the-user")
    assert run(SEARCHING, f"--suite={suite}")[1] == {"credentials": 1, "proxy": 1}
    assert run(SEARCHING, f"--suite={suite}", "-p", "ci.isolation")[:2] == (0, {})


@pytest.mark.deep
def test_a_deprecation_warning_fails_a_test_if_our_own_code_causes_it(run: Run) -> None:
    code, passed, output = run(DEPRECATED, "-p", "ci.deprecations", "-p", "ci.folder_results", "--by-folder")
    assert (code, passed) == (1, {"botocore.auth": 1})
    assert re.search(r"^\[100%\] +3 failed, 1 passed$", output, re.MULTILINE)
