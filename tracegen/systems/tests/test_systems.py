"""Plug-ins from the command line: correct systems are accepted, wrong ones refused, and mistakes explained."""

import json
import re
import shutil
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from typer.testing import CliRunner, Result

from checker.history import read_history
from tracegen.cli.main import app
from tracegen.clients.generators import GENERATORS
from tracegen.faults.registry import PRESETS
from tracegen.systems.declared import Declaration
from tracegen.systems.loading import TOY, load

pytestmark = pytest.mark.gate

ROOT = Path(__file__).parents[3]
TOY_TOML = (TOY / "system.toml").read_text()
IMPORTS = "from tracegen.core.system import *\nfrom tracegen.systems.toy.system import *\n"


@pytest.fixture(autouse=True)
def beside_the_toy_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.copy(TOY / "server.py", tmp_path)


def tracegen(*arguments: str) -> Result:
    return CliRunner().invoke(app, arguments, catch_exceptions=False)


def verdict_on(system: str, exit_code: int, *arguments: str) -> Any:
    result = tracegen("run", "--system", system, "--seconds", "0", "--fault-seconds", "0.3", "--json", *arguments)
    assert result.exit_code == exit_code, result.output
    return json.loads(result.stdout)


@pytest.mark.parametrize("flags", [(), ("--toml",)])
def test_a_new_system_is_accepted_as_it_was_written(flags: tuple[str, ...]) -> None:
    assert tracegen("new-system", "my-store", *flags).exit_code == 0
    assert tracegen("new-system", "my-store").exit_code == 2, "it is there already"
    verdict = verdict_on("my-store", 0)
    run = Path(verdict["run"])
    assert {each.kind for each in read_history(run).faults if each.took_effect} == {"kill", "pause", "partition"}
    assert json.loads((run / "verdict.json").read_text()) == verdict
    assert len(read_history(run).operations) == sum(verdict["checks"][0]["outcomes"].values())
    assert "exit code -9" in (run / "report.html").read_text()


def test_stale_reads_during_a_systems_own_fault_are_refused() -> None:
    Path("cut.py").write_text(f"""{IMPORTS}

def step(session):
    key = str(session.unique())
    if session.invoke("write", key, 1).outcome == "ok":
        written.append(key)
    elif written and session.invoke("read", written[-1]).outcome == "ok":
        read.append(key)

def cut(control):
    control.isolate("n1")
    control.await_writes(5)
    read.clear()
    control.until("reads at the other nodes", lambda: len(read) > 10)
    return "n1 was alone"

written, read = [], []

class Cut(ToySystem):
    workloads, faults = [Generator("fresh", "register", step)], ["cut"]
    def own_faults(self): return {{"cut": cut}}
""")
    verdict = verdict_on("cut.py", 1, "--set", "reads=cached")
    assert [(list(each.nodes), each.detail) for each in read_history(Path(verdict["run"])).faults] == [
        (["n1"], "n1 was alone")
    ]
    assert verdict["checks"][0]["anomalies"][0]["witness"]
    assert ElementTree.parse(Path(verdict["run"], "junit.xml")).find(".//failure") is not None


@pytest.mark.deep
def test_errors_that_no_model_checks_are_counted_in_the_summary() -> None:
    Path("sloppy.py").write_text(f"""{IMPORTS}
errors = [Refused("HTTP 503"), Refused("HTTP 507"), *(KeyError(f"k{{n}}") for n in range(3))]

class SloppyClient(ToyClient):
    def invoke(self, call):
        if errors:
            raise errors.pop()
        return super().invoke(call)

class Sloppy(ToySystem):
    nodes = ["n1"]
    def client(self, node): return SloppyClient(node.address)
""")
    arguments = ("--clients", "1", "--faults", "pause", "--seconds", "0", "--fault-seconds", "0.1")
    summary = tracegen("run", "--system", "sloppy.py", *arguments).stdout
    for line in ("3 unknown: KeyError: 'k2' (sloppy.py:", "1 failed: HTTP 503", "1 failed: HTTP 507"):
        assert line in summary


def test_a_partition_that_the_nodes_bypass_gives_no_verdict() -> None:
    Path("direct.toml").write_text(TOY_TOML.replace("n1.advertised", "n1.listen"))
    (reason,) = verdict_on("direct.toml", 2, "--faults", "partition", "--fault-seconds", "0.1")["checks"][-1]["reasons"]
    assert reason.startswith("partition never took effect: no node has used these links")


def test_a_node_that_the_plugins_own_fault_ends_is_noted_and_restarted() -> None:
    script = '"sh", "-c", "echo $$ > pid; exec \\"$@\\"", "sh",'
    Path("crash.toml").write_text(
        TOY_TOML.replace("command = [", f"command = [{script}")
        + """[own_faults.crash]
        inject = { run = ["sh", "-c", "kill -USR1 $(cat {{ node.home }}/pid)"], timeout_s = 60 }
        evidence.run = ["sh", "-c", "kill -0 $(cat {{ node.home }}/pid) || echo dead"]
        """
    )
    verdict = verdict_on("crash.toml", 0, "--faults", "crash")
    assert read_history(Path(verdict["run"])).faults[0].detail.endswith(": dead")
    assert "ended by itself with exit code -10" in verdict["notes"][0]


def test_an_installed_package_offers_systems_by_entry_points(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("theirs-1.dist-info").mkdir()
    Path("theirs-1.dist-info/entry_points.txt").write_text("[amberio.systems]\na = theirs:A\nb = theirs:B\n")
    Path("theirs.py").write_text(f"{IMPORTS}class A(System): nodes = ('x',)\nB = 'declared.toml'")
    Path("declared.toml").write_text("nodes = ['y']")
    monkeypatch.syspath_prepend(tmp_path)
    assert (load("a").nodes, load("b").nodes) == (("x",), ("y",))


@pytest.mark.parametrize(
    ("file", "content", "message"),
    [
        ("a.txt", "", "there is no system 'a.txt'"),
        ("a.py", "", "defines 0 subclasses"),
        ("a.py", "\nimport nothing_of_that_name", "(a.py:2)"),
        ("a.py", f"{IMPORTS}class A(System):\n def command(self, node): node.listen['x']", "KeyError: 'x' (a.py:4)"),
        ("a.py", f"{IMPORTS}class A(System): faults = ('kill')", "faults is 'kill'; use a list"),
        ("a.py", f"{IMPORTS}class A(System): workload = ['set']", "sets `workload` but not `workloads`"),
        ("a.toml", "running_at.n1 = '127.0.0.1:1'\nfaults = ['kill']", "none of its faults (kill) can be injected"),
        ("a.toml", "nodes = [", "a.toml: is not TOML: Invalid value"),
        ("a.toml", "comand = []", "unknown field `comand`"),
        ("a.toml", "", "give a `command`"),
        ("a.toml", "nodes = ['../a']", "a node is called '../a'"),
        ("a.toml", "command = ['/no/such']", "cannot start /no/such"),
        ("a.toml", "command = ['true']", "does not stay in the foreground"),
        ("a.toml", "command = ['sleep', '600']\nready_s = 0.2", "is not ready after 0.2 s"),
        ("a.toml", "command = ['{{ port }}']", "'port' is undefined; it can use node"),
        ("a.toml", "faults = ['flood']", "there is no fault 'flood'"),
        ("a.toml", "faults = ['partition_ring']", "needs 4 nodes"),
        ("a.toml", "workloads = ['heap']", "there is no workload 'heap'"),
        ("a.toml", "running_at = { a = 'http://b' }", "use HOST:PORT"),
        ("a.toml", "[ready]\nok = 'true'", "either `http` or `run`"),
        ("a.toml", "command = ['sleep', '600']\nready.run = ['true']", "add a table [operations."),
    ],
    ids=lambda value: re.sub(r"\W+", "-", value[-20:]),
)
def test_a_mistake_in_a_plugin_is_explained(file: str, content: str, message: str) -> None:
    Path(file).write_text(content)
    result = tracegen("run", "--system", file)
    assert result.exit_code == 2 and message in result.output, result.output


def test_the_manual_names_every_fault_workload_and_key() -> None:
    manual = (ROOT / "docs/verify/systems.md").read_text()
    assert [name for name in (*PRESETS, *GENERATORS, *Declaration.__struct_fields__) if f"`{name}`" not in manual] == []


def test_a_run_is_without_faults_only_on_request() -> None:
    Path("forgot.toml").write_text('name = "a"\ndescription = "b"\nsystem = "toy"\nrotation.for_s = 1.0')
    for arguments, message in ((["forgot.toml"], "faults is missing"), (["--system=toy", "--faults="], "is empty")):
        result = tracegen("run", *arguments)
        assert result.exit_code == 2 and message in result.output, result.output
