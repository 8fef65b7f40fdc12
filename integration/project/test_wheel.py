"""Amberio works without a checkout: installed from its wheel, by the GitHub action, and by the GitLab template."""

import os
import py_compile
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any
from xml.etree import ElementTree
from zipfile import ZipFile

import pytest
import urllib3
import yaml

from checker.report import JUNIT_FILE
from checker.tests.relay_logs import UNSPLIT, line, write_log, write_manifest
from integration.support.cluster import server
from integration.support.packages import ROOT, from_conda_forge
from integration.support.wheels import build_wheel, copy_of_tree, tracked
from tracegen.amberio.tests.images import need_engine
from tracegen.backends.spawning import free_ports
from tracegen.cli.ci_job import SUMMARY

pytestmark = pytest.mark.gate

TIMEOUT_S = 900
LOCK = ROOT / "ci/requirements.lock"
ACTION = yaml.safe_load((ROOT / "action.yml").read_text())
TEMPLATE = yaml.safe_load((ROOT / "ci/amberio.gitlab-ci.yml").read_text())[".amberio"]
SCENARIO = """
name = "tiny"
group = "tests"
description = "One write, and no fault."
duration_s = 1.0
workload = { deadline_s = 30.0 }
operations = [{ at_s = 0.1, client = "a", node = "n1", kind = "put", key = "k", size_bytes = 20 }]
"""
Shell = Callable[..., str]


def bash(script: str, folder: Path, variables: Mapping[str, object], exit_code: int = 0) -> str:
    """Run a script as CI systems do. Returns its output and errors."""
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    environment.pop("PYTHONPATH", None)
    ended = subprocess.run(
        ["bash", "-eo", "pipefail", "-c", script], cwd=folder, env=environment,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT_S,
    )  # fmt: skip
    assert ended.returncode == exit_code, ended.stdout
    return ended.stdout


@pytest.fixture(autouse=True)
def _no_job_summary(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = copy_of_tree(tmp_path_factory.mktemp("source"))
    py_compile.compile(str(folder / "impl/base/errors.py"))  # a used checkout has bytecode, which must not ship
    return folder


@pytest.fixture(scope="module")
def wheel(source: Path) -> Path:
    return build_wheel(source)


@pytest.fixture(scope="module")
def venv(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A plain installation: no extras, and no pip."""
    folder = tmp_path_factory.mktemp("installed")
    script = '"$python" -m venv --without-pip venv; "$uv" pip install --python ./venv --constraint "$lock" "$wheel"'
    bash(script, folder, {"uv": ROOT / "ci/uv", "python": sys.executable, "lock": LOCK, "wheel": wheel})
    return folder / "venv"


@pytest.fixture
def shell(venv: Path, tmp_path: Path) -> Shell:
    """Return a function that runs a script with the installed commands, in an empty directory."""
    return lambda script, exit_code=0: bash(script, tmp_path, {"PATH": f"{venv / 'bin'}:{os.defpath}"}, exit_code)


def test_the_wheel_has_every_file_of_the_packages_and_no_test(wheel: Path) -> None:
    packages = {name: name for name in ("impl", "checker", "tracegen")}
    packages |= {"spec": "amberio_spec", "examples": "amberio_examples"}
    paths = (name.parts for name in tracked() if "tests" not in name.parts)
    expected = {"/".join((packages[top], *rest)) for top, *rest in paths if top in packages}
    expected.add("pytest_amberio/__init__.py")
    with ZipFile(wheel) as archive:
        assert {name for name in archive.namelist() if ".dist-info/" not in name} == expected


def test_the_source_archive_has_the_whole_repository(wheel: Path) -> None:
    (file,) = wheel.parent.glob("*.tar.gz")
    with tarfile.open(file) as archive:
        names = {member.name.partition("/")[2] for member in archive if member.isfile()}
    generated = {name for name in names if name.startswith(("PKG-INFO", "setup.cfg", "amberio.egg-info/"))}
    assert names - generated == set(map(str, tracked()))


@pytest.mark.parametrize("command", ["amberio", "checker", "tracegen"])
def test_a_command_prints_the_version_of_the_project(command: str, shell: Shell) -> None:
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert shell(f"{command} --version") == f"{command} {version}\n"


@pytest.mark.deep
def test_the_demo_is_accepted(shell: Shell) -> None:
    shell("tracegen demo")


@pytest.mark.deep
@pytest.mark.parametrize("backend", ["process", "sim", pytest.param("docker", marks=pytest.mark.containers)])
def test_a_scenario_runs_with_an_origin(backend: str, shell: Shell, tmp_path: Path) -> None:
    if backend == "docker":
        need_engine()
    (tmp_path / "tiny.toml").write_text(SCENARIO + 'origin = { kind = "s3", mode = "write_through" }')
    shell(f"tracegen run tiny.toml --no-check --backend {backend}")


@pytest.mark.deep
def test_a_run_of_another_installation_is_verified(shell: Shell, tmp_path: Path) -> None:
    (tmp_path / "tiny.toml").write_text(SCENARIO)
    bash('"$python" -m tracegen run tiny.toml --no-check --backend sim --out run', tmp_path, {"python": sys.executable})
    shell("mkdir -p spec/register; touch spec/register/manifest.toml spec/__init__.py")
    shell("checker verify run; test -s run/report.html")


@pytest.mark.deep
def test_quickstart_serves_the_console_and_passes_the_s3_check(venv: Path, shell: Shell, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    arguments = ("quickstart", str(tmp_path / "data"), "--port", str(port))
    with server(tmp_path / "output", *arguments, program=[str(venv / "bin/amberio")]) as started:
        started.wait_until_printed("curl")
        assert urllib3.request("GET", f"http://127.0.0.1:{port}/_console").status == 200
        keys = ":".join(re.findall(r"(?:access|secret) key +(\S+)", started.printed))
        shell(f"tracegen s3 --endpoint http://127.0.0.1:{port} --keys {keys} --operations 200 --clients 2")


@pytest.mark.deep
def test_a_shipped_model_is_checked(shell: Shell) -> None:
    assert "546" in shell("checker model --spec membership --only stray")


@pytest.mark.deep
def test_a_new_spec_is_written(shell: Shell, tmp_path: Path) -> None:
    module = "---- MODULE Bit ----\nVARIABLE x\nInit == x = FALSE\nFlip == x' = ~x\nNext == Flip\n====\n"
    (tmp_path / "Bit.tla").write_text(module)
    assert "events: Flip" in shell("checker new-spec Bit.tla")


@pytest.mark.deep
@pytest.mark.parametrize(
    ("extra", "command"),
    [
        ("cluster", "tracegen sim --seeds 1 --cluster tcp://127.0.0.1:1"),
        ("grpc,iceberg", "tracegen run --system amberio_model"),
        ("power", "tracegen sim --target crash --seeds 1"),
    ],
)
def test_a_missing_extra_is_named_in_one_line(extra: str, command: str, shell: Shell) -> None:
    output = shell(command, 2)
    assert f"pip install 'amberio[{extra}]'" in output.splitlines()[-1] and "Traceback" not in output


def assert_reports(folder: Path, verdict: str) -> str:
    summary = (folder / SUMMARY).read_text()
    assert summary.startswith(f"## Amberio: {verdict}\n"), summary
    found = {each.tag for each in ElementTree.parse(folder / JUNIT_FILE).iter()} & {"failure", "error"}
    assert found == {"accepted": set(), "refused": {"failure"}, "could not check": {"error"}}[verdict]
    return summary


def assert_lacks_the_server(venv: Path) -> None:
    """Assert that the commands which need the server's dependencies say what to install, in one line."""
    for command in ("amberio quickstart --port 0", "tracegen demo"):
        output = bash(f'"$venv"/bin/{command}', venv.parent, {"venv": venv}, 2)
        assert "`pip install .`" in output.splitlines()[-1] and "Traceback" not in output


@pytest.mark.deep
def test_the_action_reports_each_verdict(source: Path, tmp_path: Path) -> None:
    install, _, check = (step for step in ACTION["runs"]["steps"] if "run" in step)
    job_summary = tmp_path / "job-summary"

    def run(step: Any, command: str = "", exit_code: int = 0) -> None:
        assert "${{" not in step["run"], "the shell would parse the value"
        values = {f"inputs.{name}": each.get("default", command) for name, each in ACTION["inputs"].items()}
        values["steps.python.outputs.python-path"] = sys.executable
        variables = {name: values[expression.strip("${ }")] for name, expression in step["env"].items()}
        runner = {"RUNNER_TEMP": tmp_path / "temp", "GITHUB_ACTION_PATH": source, "GITHUB_STEP_SUMMARY": job_summary}
        job_summary.write_text("")
        bash(step["run"], tmp_path, variables | runner, exit_code)

    for name in ("pip.py", "venv.py", "uv.toml"):
        (tmp_path / name).write_text("a pull request has added this file")
    verify = "checker verify relay.ndjson --manifest relay.toml"
    run(install, verify)
    assert_lacks_the_server(tmp_path / "temp/amberio/venv")
    write_manifest(tmp_path, UNSPLIT)
    hostile = verify + ' "; touch injected; " $(touch injected)'
    cases = [("accepted", verify, 1), ("refused", verify, 7), ("could not check", hostile, 1)]
    for exit_code, (verdict, command, term) in enumerate(cases):
        write_log(tmp_path, [line("a", "Boot", 0), line("a", "Raise", term)])
        run(check, command, exit_code)
        assert assert_reports(tmp_path / "amberio-reports", verdict) == job_summary.read_text()
    assert not (tmp_path / "injected").exists()


@pytest.mark.deep
def test_the_template_reports_each_verdict_on_a_new_system(wheel: Path, shell: Shell, tmp_path: Path) -> None:
    install, check = TEMPLATE["script"]
    runner = {"CI_JOB_ID": 1, "TMPDIR": tmp_path, "PATH": f"{Path(sys.executable).parent}:{os.defpath}"}
    system = "tracegen run --system {} --faults none --seconds 1"
    job = {"AMBERIO_SOURCE": wheel, "AMBERIO_COMMAND": system.format("mine"), "AMBERIO_INSTALL_TLC": "false"}
    bash(install, tmp_path, runner | job | {"UV_CONSTRAINT": LOCK})
    assert_lacks_the_server(tmp_path / "amberio-1/venv")
    shell("tracegen new-system mine; cp -r mine liar")
    shell("sed -i 's/return int(text) if text else None/return -1/' liar/system.py")
    cases = {"accepted": system.format("mine"), "refused": system.format("liar"), "could not check": "true"}
    for exit_code, (verdict, command) in enumerate(cases.items()):
        bash(check, tmp_path, runner | {"AMBERIO_COMMAND": command}, exit_code)
        assert_reports((tmp_path / TEMPLATE["artifacts"]["reports"]["junit"]).parent, verdict)


def test_actionlint_accepts_our_workflows_the_action_and_its_example(tmp_path: Path) -> None:
    workflows = shutil.copytree(ROOT / ".github/workflows", tmp_path / ".github/workflows")
    shutil.copy(ROOT / "action.yml", tmp_path)
    example = (ROOT / "docs/verify/search.md").read_text().split("```yaml\n")[1].partition("```")[0]
    (workflows / "example.yml").write_text(example.replace("OWNER/amberio@COMMIT", "./"))
    # actionlint reads only the metadata of an action, so it gets the steps as a workflow
    inputs = {name: {"type": "string"} for name in ACTION["inputs"]}
    job = {"runs-on": "ubuntu-latest", "steps": ACTION["runs"]["steps"]}
    (workflows / "steps.yml").write_text(yaml.dump({"on": {"workflow_call": {"inputs": inputs}}, "jobs": {"job": job}}))
    tools = Path(from_conda_forge("actionlint")).parent
    bash("git init --quiet; actionlint", tmp_path, {"PATH": f"{tools}:{os.environ['PATH']}"})
