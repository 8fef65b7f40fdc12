"""`tracegen run` cleans up after a signal, keeps secrets out of its reports, and bounds what a node may send."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tracegen.core.calling import call
from tracegen.core.system import Address
from tracegen.systems import templates
from tracegen.systems.loading import TOY
from tracegen.systems.s3.tests.small_s3 import Response
from tracegen.systems.s3.tests.small_s3_server import serving
from tracegen.systems.tests.test_systems import IMPORTS, tracegen

pytestmark = pytest.mark.gate


@pytest.fixture(autouse=True)
def beside_the_toy_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.copy(TOY / "server.py", tmp_path)


@pytest.mark.parametrize(
    "name", ["SIGTERM", *(pytest.param(name, marks=pytest.mark.deep) for name in ("SIGINT", "SIGHUP"))]
)
def test_after_a_signal_the_fault_is_repaired_and_no_process_is_left(name: str) -> None:
    Path("wrapped.py").write_text(f"""{IMPORTS}
import os, signal
signal.signal(signal.{name}, signal.SIG_DFL)  # the tests may run under nohup

def fault(control):
    try:
        os.kill(os.getpid(), signal.{name})
        control.until("nothing", lambda: False)
    finally:
        open("repaired", "w").close()

class Wrapped(ToySystem):
    nodes, faults = ["n1"], ["fault"]
    def own_faults(self): return {{"fault": fault}}
    def command(self, node):
        return ["sh", "-c", '"$@" & echo $! > "$0"; wait', os.path.abspath("pid"), *super().command(node)]
""")
    command = [sys.executable, "-m", "tracegen", "run", "--system", "wrapped.py", "--fault-seconds", "0.1"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=300)
    pid = int(Path("pid").read_text())
    if Path(f"/proc/{pid}/exe").exists():
        os.kill(pid, signal.SIGKILL)
        pytest.fail("the node still runs")
    assert ended.returncode == 2 and "interrupted" in ended.stderr
    assert Path("repaired").exists()


def test_an_interruption_is_not_lost_if_a_plugin_returns_at_the_same_moment(monkeypatch: pytest.MonkeyPatch) -> None:
    async def race() -> None:
        returned = asyncio.Future[int]()
        monkeypatch.setattr(asyncio, "wrap_future", lambda _: returned)
        task = asyncio.create_task(call(int))
        await asyncio.sleep(0)
        returned.set_result(0)
        task.cancel()
        await task

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(race())


@pytest.mark.deep
def test_secret_options_are_in_no_report_even_if_errors_quote_them() -> None:
    Path("leaky.py").write_text(f"""{IMPORTS}
errors = [OSError, Refused]

class Leaky(ToySystem):
    nodes, faults, options = ["n1"], ["fault"], {{**ToySystem.options, "db_password": "", "url": ""}}
    def own_faults(self): return {{"fault": lambda control: str(self.options)}}
    def client(self, node):
        if errors:
            raise errors.pop()(self.options)
        return super().client(node)
""")
    secrets = ("--set", "db_password=hunter2", "--set", "url=db://me:hunter3@host")
    output = tracegen(
        "run", "--system", "leaky.py", "--seconds", "0", "--fault-seconds", "0.1", "--clients", "1", *secrets
    ).output
    assert "hunter" not in output + "".join(file.read_text() for file in Path("runs").glob("*/*.*"))
    assert "db://me:***@host" in output


def test_an_oversized_response_has_an_unknown_outcome() -> None:
    with serving() as server, pytest.raises(templates.UnexpectedResponse, match="longer than"):
        server.trouble = lambda *_: Response(200, b"x" * 17_000_000)
        templates.RequestTemplate(http=f"GET {server.url}/b", timeout_s=60).send(Address("", 0), {})
