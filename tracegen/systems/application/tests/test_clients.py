"""Descriptions are validated, and their clients are isolated processes that end with the harness."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from checker.history.model import check_history
from checker.operations import History, Outcome
from checker.tests.processes import ends_within, is_running
from tracegen.core.errors import HarnessError
from tracegen.systems.application.clients import Bucket, open_application
from tracegen.systems.application.models import MODELS, Call, Reply
from tracegen.systems.dependencies import read_dependencies

pytestmark = pytest.mark.gate
PYTHON = "import os\ndef add(bucket, value): pass\ndef read(bucket): return []\n"
TOML = 'add = "true"\n'
BUCKET = Bucket("http://127.0.0.1:9", "bucket")
HANG_S = 120


def write(folder: Path, text: str) -> Path:
    (folder / ("app.py" if text.startswith(PYTHON) else "app.toml")).write_text(text)
    return folder


def replies(folder: Path, text: str, *functions: str, **options: str) -> list[Reply]:
    """Call each function in a client of its own, whose port is its index and whose files are the first client's."""

    async def run() -> list[Reply]:
        found = []
        async with open_application(write(folder, text), options) as application:
            for index, function in enumerate(functions):
                bucket, first = Bucket(f"http://127.0.0.1:{index}", "bucket"), folder / "0" if index else None
                client = await application.client("writer", bucket, folder / str(index), first)
                found.append(await client.call(function, index if function == "add" else None))
        return found

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (TOML, "`read` is missing"),
        (TOML + "read = 3", "`read` is 3"),
        (TOML + 'read = "true"\nsetup = "true"', "unknown field `setup`"),
        (TOML + 'read = "true"\nwrite = "true"', "`write` would never run"),
        (TOML + 'read = "no-such-program"', "no-such-program: command not found"),
        (TOML + 'read = "echo {{ valu }}"', "'valu' is undefined"),
        (TOML + 'read = "echo done"', "does not fit the model set"),
        ('model = "register"\nwrite = "true"\nread = "true"\nremove = "true"', "only the model set has removals"),
        (PYTHON + "concurrent_set_up = True", "there is no `set_up`"),
        (PYTHON + "def", "SyntaxError"),
        (PYTHON + "os._exit(0)", "cannot be loaded"),
        (PYTHON + "import no_such_module", "app.py:4: ModuleNotFoundError"),
        (PYTHON + "model = 'bag'", "use one of set, register"),
        (PYTHON + "maintainance = []", "did you mean `maintenance`"),
        (PYTHON + "views = read", "use a list"),
        (PYTHON + "definite_errors = ['(']", "no regular expression"),
        (PYTHON + "def read(): pass", r"takes \(bucket\)"),
        (PYTHON + "def read(bucket): return rows", "app.py:4: NameError"),
        (PYTHON + "def read(bucket): return ['1']", "does not fit the model set"),
    ],
)
def test_a_wrong_description_gets_an_error_that_names_the_mistake(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(HarnessError, match=message):
        replies(tmp_path, text, "read")


@pytest.mark.parametrize(
    "text",
    [
        PYTHON + "definite_errors = [LookupError, 'busy']\n"
        "def add(bucket, value): raise [KeyError(), OSError('busy'), OSError()][value]",
        'definite_errors = [10, "error 1"]\nread = "true"\nadd = "echo error {{ value }}; exit 1{{ value }}"',
    ],
)
def test_only_a_declared_error_is_a_definite_failure(tmp_path: Path, text: str) -> None:
    assert [each.outcome for each in replies(tmp_path, text, "add", "add", "add")] == ["failed", "failed", "unknown"]


@pytest.mark.parametrize("text", [TOML + 'read = "false | cat"', PYTHON + "def read(bucket): os._exit(0)"])
def test_a_read_that_breaks_off_is_not_an_empty_state(tmp_path: Path, text: str) -> None:
    assert replies(tmp_path, text, "read")[0].outcome == "unknown"


def test_the_users_credentials_never_reach_a_client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID", "RESTIC_REPOSITORY", "HOME"):
        monkeypatch.setenv(name, "production")
    assert replies(tmp_path, TOML + 'read = "env | grep -c =production || true"', "read")[0].result == [0]


def test_a_client_sees_the_files_of_the_set_up_but_not_of_other_clients(tmp_path: Path) -> None:
    text = 'set_up = "echo 7 | tee a ~/b"\nadd = "echo 8 | tee a ~/b"\nread = "cat a ~/b"'
    assert replies(tmp_path, text, "set_up", "add", "read")[2].result == [7, 7]


def test_clients_share_one_directory(tmp_path: Path) -> None:
    text = 'add = "echo {{ value }} >> {{ shared }}/values"\nread = "cat $SHARED_DIR/values"'
    assert replies(tmp_path, text, "add", "add", "read")[2].result == [0, 1]


def test_top_level_code_sees_the_clients_endpoint_and_options(tmp_path: Path) -> None:
    text = "options = {'n': '0'}\nseen = os.environ['AWS_ENDPOINT_URL'][-1], options['n']\n"
    text += "async def read(bucket): return [int(each) for each in seen]"
    assert [each.result for each in replies(tmp_path, PYTHON + text, "read", "read", n="5")] == [[0, 5], [1, 5]]


def test_the_async_calls_of_a_client_share_one_event_loop(tmp_path: Path) -> None:
    text = "import asyncio\nloops = set()\nasync def read(bucket):\n"
    text += " loops.add(asyncio.get_running_loop())\n return [len(loops)]"

    async def run() -> list[object]:
        async with open_application(write(tmp_path, PYTHON + text)) as application:
            client = await application.client("reader", BUCKET, tmp_path / "reader")
            return [(await client.call("read")).result for _ in range(2)]

    assert asyncio.run(run()) == [[1], [1]]


def test_an_unknown_option_is_refused(tmp_path: Path) -> None:
    with pytest.raises(HarnessError, match="no option 'bugs'; it has bug"):
        replies(tmp_path, PYTHON + "options = {'bug': ''}", bugs="x")


@pytest.mark.parametrize(("fork", "imports"), [(True, 1), (False, 2)])
def test_libraries_are_imported_once_unless_fork_is_false(tmp_path: Path, fork: bool, imports: int) -> None:
    (tmp_path / "library.py").write_text("import os\npid = os.getpid()")
    text = f"{PYTHON}import library\nfork = {fork}\ndef read(bucket): return [library.pid]"
    assert len({each.result[0] for each in replies(tmp_path, text, "read", "read")}) == imports


def test_a_paused_client_answers_only_if_it_is_resumed(tmp_path: Path) -> None:
    async def run() -> list[str]:
        async with open_application(write(tmp_path, PYTHON)) as application:
            killed, resumed, other = [await application.client(name, BUCKET, tmp_path / name) for name in "abc"]
            killed.pause()
            resumed.pause()
            calls = asyncio.gather(killed.call("read"), resumed.call("read"))
            for _ in range(100):
                await other.call("read")
            killed.kill()
            resumed.resume()
            return [each.outcome for each in await calls]

    assert asyncio.run(run()) == ["unknown", "ok"]


HARNESS = """
import asyncio, pathlib, sys
from tracegen.systems.application.clients import Bucket, open_application
async def run(folder):
    async with open_application(folder) as application:
        client = await application.client("writer", Bucket("", ""), folder)
        print(*(await client.call("read")).result, flush=True)
        input()
asyncio.run(run(pathlib.Path(sys.argv[1])))
"""


@pytest.mark.deep
def test_a_clients_background_process_ends_when_the_harness_is_killed(tmp_path: Path) -> None:
    command = [
        sys.executable,
        "-c",
        HARNESS,
        str(write(tmp_path, TOML + f'read = "set -m; sleep {2 * HANG_S} & echo $!"')),
    ]
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as harness:
        assert harness.stdout
        background = int(harness.stdout.readline())
        assert is_running(background)
        harness.kill()
        assert ends_within(background, HANG_S)


def test_an_option_that_names_a_dependency_replaces_its_pin(tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text('# /// script\n# dependencies = ["ice[s3]==1", "dice==1"]\n# ///\n')
    assert """['ice[s3]==2', "dice==1"]""" in read_dependencies(tmp_path / "app.py", {"ice": "2"}).block


def status(name: str, *calls: tuple[Call, object]) -> str:
    """Return the model's verdict on successful calls with these results, made one after another."""
    model = MODELS[name]
    records = [model.operation(n, "c", call, Reply("ok", got), 2 * n, 2 * n + 1) for n, (call, got) in enumerate(calls)]
    return check_history(model.checker, History([each for each in records if each])).status


@pytest.mark.parametrize(
    ("name", "complete", "lost"), [("set", [2, 1], [1]), ("append", [1, 2], [1]), ("register", 2, 1), ("counter", 5, 1)]
)
def test_each_model_notices_a_lost_write(name: str, complete: object, lost: object) -> None:
    writes = [(call, None) for call in (*MODELS[name].write(1), *MODELS[name].write(2), Call("compact"))]
    assert [status(name, *writes, (Call("read"), state)) for state in (complete, lost)] == ["accepted", "refused"]


@pytest.mark.parametrize(
    ("outcome", "reads", "anomalies"),
    [
        ("ok", [[2], [2]], []),
        ("ok", [[1, 2]], ["lost-removal"]),
        ("ok", [[]], ["lost-write"]),
        ("unknown", [[1, 2], [2]], []),
        ("unknown", [[2], [1, 2]], ["lost-removal"]),
        ("failed", [[1, 2]], []),
        ("failed", [[2]], ["lost-write"]),
        ("failed", [[1, 1, 2]], ["duplicate"]),
    ],
)
def test_a_removal_takes_effect_for_good_or_never(
    outcome: Outcome, reads: list[list[int]], anomalies: list[str]
) -> None:
    model = MODELS["set"]
    calls = [(Call("add", 1), Reply("ok")), (Call("add", 2), Reply("ok")), (Call("remove", 1), Reply(outcome))]
    calls += [(Call("read"), Reply("ok", each)) for each in reads]
    records = (model.operation(n, "c", call, reply, 2 * n, 2 * n + 1) for n, (call, reply) in enumerate(calls))
    assert list(check_history(model.checker, History(list(filter(None, records)))).anomaly_counts) == anomalies


@pytest.mark.parametrize(("between", "expected"), [("release", "accepted"), ("recover", "accepted"), ("gc", "refused")])
def test_a_mutex_is_acquired_again_only_after_a_release_or_a_recovery(between: str, expected: str) -> None:
    assert status("mutex", *((Call(each), None) for each in ("acquire", between, "acquire"))) == expected
