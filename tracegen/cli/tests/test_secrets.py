"""However a secret is given, and however the command ends, no file that it leaves and none of its output has it."""

import os
from collections.abc import Sequence
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.verdict import Check, Verdict
from tracegen.cli.main import app
from tracegen.core.redaction import erasing_secrets, redacted_verdict
from tracegen.core.run_paths import RunPaths
from tracegen.systems.s3.tests.small_s3 import Response
from tracegen.systems.s3.tests.small_s3_server import serving

MARKER = "Zq7marker"
SET = (f'--set=password={MARKER}&"1', f"--set=url=db://me:{MARKER}-2@host", f"--set=dsn=user=me password={MARKER}-3")
SCENARIO = f"""
name = "saved"
description = "A scenario with a secret."
system = "../system.py"
options = {{ db_pass = "{MARKER}-4" }}
rotation = {{ faults = [] }}
duration_s = 0.0
"""
PLUGIN = f'''
import json, os, signal, urllib.parse
from dataclasses import replace
from tracegen.systems.loading import TOY
from tracegen.systems.toy import system

class Leaky(system.ToySystem):
    nodes, faults = ["n1"], []
    options = {{**system.ToySystem.options, "token": "{MARKER}-5", "end": ""}}
    options |= dict.fromkeys(["password", "url", "dsn", "db_pass"], "")

    def told(self):
        values = [*self.options.values(), os.environ["STORE_SECRET"], self.options["url"][8:-5]]
        return " ".join([*values, json.dumps(values), *map(urllib.parse.quote_plus, values[1:4])])

    def command(self, node):
        self.folder = TOY
        for file in (node.home / "conf", node.data / "conf", node.traces / "notes.txt"):
            file.write_text(self.told())
        start = "exit 3" if self.options["end"] == "start" else 'exec "$@"'
        return "sh", "-c", f"echo $$ > pid; cat conf; echo; {{start}}", "sh", *super().command(node)

    def version(self):
        return self.told()

    def set_up(self):
        self.errors = [OSError(self.told())]
        if self.options["end"] == "interrupt":
            os.kill(os.getpid(), signal.SIGTERM)
        if self.options["end"] == "crash":
            os.kill(int((self.cluster["n1"].home / "pid").read_text()), signal.SIGKILL)

    def client(self, node):
        if self.errors:
            raise self.errors.pop()
        return super().client(node)

    @property
    def harness_extension(self):
        return replace(super().harness_extension, running_origin=self.origin)

    def origin(self, *arguments):
        if self.options["end"] == "bug":
            raise ValueError(self.told())
        return super().harness_extension.running_origin(*arguments)
'''
APPLICATION = f"""
model = "register"
set_up = "curl -fsS -X PUT -d null $OBJECT"
write = '''echo "$TOLD"; curl -fsS -X PUT -H "x-amz-meta-told: $TOLD" -d {{{{ value }}}} $OBJECT'''
read = '''[ "{{{{ options.end }}}}" = start ] && {{ echo "$TOLD" >&2; exit 1; }}; curl -fsS $OBJECT'''
definite_errors = [22]
survey_writes = 3
options = {{ password = "", url = "", dsn = "", end = "", token = "{MARKER}-5" }}

[environment]
OBJECT = "{{{{ endpoint }}}}/{{{{ bucket }}}}/value"
APP_SECRET = "{MARKER}-7"
TOLD = "{{{{ options.values() | join(' ') }}}} {MARKER}-7"
"""
RUN = ("run", "leaky/scenarios/saved.toml", "--keep")
SEARCH = ("search", "--system", "leaky", "--max-runs", "0", "--jobs", "1")
APP = ("app", "leaky/app.toml", "--replay", "write; applied-500 at writer:PutObject:value:1")


@pytest.mark.gate
@pytest.mark.parametrize(
    ("command", "end", "exit_code"),
    [
        (RUN, "crash", 1),
        ((*RUN, "--no-check", "--json"), "crash", 1),
        (RUN, "start", 2),
        (RUN, "interrupt", 2),
        (RUN, "bug", 2),
        (SEARCH, "crash", 1),
        (SEARCH, "start", 2),
        pytest.param(APP, "", 1, marks=pytest.mark.deep),
        (APP, "start", 2),
        ((*APP, "--keys", f"me:{MARKER}-8", "--endpoint"), "denied", 2),
    ],
    ids=lambda value: value[0] if isinstance(value, tuple) else value,
)
def test_no_secret_is_saved_or_printed(
    command: Sequence[str], end: str, exit_code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STORE_SECRET", f"{MARKER}-6")
    Path("leaky/scenarios").mkdir(parents=True)
    for name, text in {"system.py": PLUGIN, "scenarios/saved.toml": SCENARIO, "app.toml": APPLICATION}.items():
        Path("leaky", name).write_text(text)
    with serving() as store:
        store.trouble = lambda *_: Response(403, f"<Error><Code>{MARKER}-8</Code></Error>".encode())
        endpoint = [store.url] if command[-1] == "--endpoint" else []
        result = CliRunner().invoke(app, [*command, *endpoint, *SET, f"--set=end={end}"], catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    left = {str(file): file.read_bytes() for file in Path("runs").rglob("*") if file.is_file()}
    left["the output"] = result.output.encode()
    assert [name for name, content in left.items() if MARKER.encode() in content] == []
    assert any(b"***" in content for content in left.values()), "nothing has quoted a secret"


def test_a_password_that_is_an_ordinary_word_leaves_the_evidence_as_it_is(tmp_path: Path) -> None:
    paths, options = RunPaths(tmp_path), {"password": "register", "token": "30"}
    with erasing_secrets(paths, options):
        paths.make()
        for file in (paths.history, paths.log("n1"), paths.homes / "conf"):
            file.write_text("register 30")
    texts = [file.read_text() for file in (paths.history, paths.log("n1"), paths.homes / "conf")]
    assert texts == ["register 30", "******** 30", "******** **"]
    verdict = Verdict(checks=[Check("register")])
    assert redacted_verdict(verdict, options) == verdict


def test_a_link_to_a_file_outside_the_run_is_not_followed(tmp_path: Path) -> None:
    paths, own = RunPaths(tmp_path / "run"), tmp_path / "own.conf"
    own.write_text(MARKER)
    with erasing_secrets(paths, {"password": MARKER}):
        paths.make()
        (paths.homes / "symbolic").symlink_to(own)
        (paths.homes / "folder").symlink_to(tmp_path)
        os.link(own, paths.homes / "hard")
    assert own.read_text() == MARKER
    assert not (paths.homes / "hard").exists()


def test_a_secret_may_look_like_a_path_and_ordinary_text_is_not_erased(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    variables = {"AWS_SECRET_ACCESS_KEY": f"/{MARKER}", "TOKEN_MODE": "monotonic", "COMMIT_MESSAGE": "set pwd=1"}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    (home := RunPaths(tmp_path).home("n1")).mkdir(parents=True)
    (home / "conf").write_text(f"key=/{MARKER} id=1 mode=monotonic port=23001 ttl=45 pass=30")
    with erasing_secrets(RunPaths(tmp_path), {"pass": "30", "token_ttl": "45"}):
        pass
    assert (home / "conf").read_text() == "key=********** id=1 mode=monotonic port=23001 ttl=45 pass=**"
