"""The commands that the documents show exist, and take these arguments. Those of the overview pages work.

`test_tutorial.py` runs those of the tutorial, and `integration/admin/test_quickstart.py` starts servers.
"""

import json
import re
import shlex
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from typing import Any

import jsonschema
import pytest
import typer

import checker.cli.main
import tracegen.cli.main
from impl.cli.program import PROGRAM
from impl.config.yaml_reader import read_yaml
from impl.server import command_line
from impl.server.config_file import settings_of
from integration.project.clone import DOCUMENTS, Clone
from integration.support.packages import ROOT

BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
INLINE = re.compile(r"(?<!`)`([^`\n]+)`(?!`)")
OURS = re.compile(r"(?:[A-Z_]+=\S+ +)*(?:\.venv/bin/)?(tracegen|checker|make|amberio|python -m impl\.\w+) +(.*)")
OF_SERVER = re.compile(r"(?:start|join|drain|undrain|quickstart) .+")
"""The pattern of a server command that a sentence mentions without the program's name."""
CHANGELOG = ROOT / "docs/changelog.md"
OLD_NAMES = re.compile(r"^\|[^|]*", re.MULTILINE)
"""The pattern of the first column of the changelog's tables, which names what is gone."""
APPS = {
    "tracegen": tracegen.cli.main.app,
    "checker": checker.cli.main.app,
}
TARGETS = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(encoding="utf-8"), re.MULTILINE))


OVERVIEW = "".join(
    (ROOT / name).read_text(encoding="utf-8") for name in ("README.md", "docs/index.md", "docs/tutorial/server.md")
)
QUICK = ("tracegen scenarios", "python -m impl.server --help")
ELSEWHERE = {
    "make setup": ".ci/run",
    "make test": ".ci/run",
    "make image": "integration/deploy/test_image.py",
    "amberio cache": "integration/cache/test_cache_command.py",
    "python -m impl.server quickstart": "integration/admin/test_quickstart.py",
    "amberio quickstart": "integration/admin/test_quickstart.py",
    "amberio start": "integration/support/cluster.py",
    "amberio join": "integration/cluster/test_joining.py",
    "amberio cluster status": "integration/admin/test_admin_faults.py",
    "amberio doctor": "integration/deploy/test_doctor.py",
    "amberio drain": "integration/cluster/test_liveness.py",
    "tracegen run minority-partition --backend docker": "tracegen/amberio/tests/test_docker_run.py",
    "checker verify": "integration/project/test_tutorial.py",
}
"""The prefixes of commands that need more than a shell or take hours, each with the file that covers it."""


def called(lines: Iterable[str]) -> Iterator[tuple[str, list[str]]]:
    """Yield the program and the arguments of each call of our programs in the given shell lines."""
    for line in lines:
        for part in line.split("&&"):
            if found := OURS.fullmatch(part.strip()):
                yield found[1], shlex.split(found[2].replace('"$DISK"', "1"), comments=True)


def shown_in(text: str) -> list[str]:
    """Return the lines of a document's code blocks that name no language. These hold commands and their output."""
    blocks = [block.replace("\\\n", " ") for language, block in BLOCK.findall(text) if not language]
    return [line for block in blocks for line in block.splitlines()]


@cache
def commands_of(program: str) -> Any:
    if program not in APPS:
        return command_line.commands().commands
    group: Any = typer.main.get_command(APPS[program])
    return {name: group.get_command(None, name) for name in group.commands}


def refusal(program: str, arguments: list[str]) -> str:
    """Return the reason why a program rejects the arguments, or "" if it accepts them."""
    if program == "make":
        return ", ".join({argument for argument in arguments if "=" not in argument} - TARGETS)
    command, *rest = command_line.with_command(arguments) if program in (PROGRAM, "amberio") else arguments
    try:
        if command not in ("--help", "--version", *command_line.COMPLETION):
            found = commands_of(program)[command]
            while hasattr(found, "commands") and rest:
                found = found.commands[rest.pop(0)]
            if not hasattr(found, "commands"):
                found.make_context(command, rest)
    except Exception as error:
        return f"{type(error).__name__} {error}"
    return ""


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda file: str(file.relative_to(ROOT)))
def test_documented_commands_have_valid_arguments(document: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A command that is quoted within a sentence may omit required arguments."""
    monkeypatch.setenv("AMBERIO_ENDPOINT", "http://127.0.0.1:8080")
    text = document.read_text(encoding="utf-8")
    text = OLD_NAMES.sub("", text) if document == CHANGELOG else text
    assert [(*call, why) for call in called(shown_in(text)) if (why := refusal(*call))] == []
    inline = [f"python -m impl.server {code}" if OF_SERVER.fullmatch(code) else code for code in INLINE.findall(text)]
    wrong = [(*call, why) for call in called(inline) if (why := refusal(*call))]
    assert [each for each in wrong if "MissingParameter" not in each[2]] == []


def missing(line: str) -> list[str]:
    """Return the shortest beginning of a command that does not exist, or else the command with each unknown option."""
    program, *rest = line.split()
    words = [word for word in rest if not word.startswith("-")]
    commands, found = commands_of(program), None
    for depth, word in enumerate(words, 1):
        if word not in commands:
            return [" ".join([program, *words[:depth]])]
        found = commands[word]
        commands = getattr(found, "commands", {})
    assert found is not None
    known = {option for parameter in found.params for option in (*parameter.opts, *parameter.secondary_opts)}
    return [" ".join([program, *words, option]) for option in rest[len(words) :] if option not in known]


def test_each_command_of_an_earlier_manual_exists_or_has_an_upgrade_step() -> None:
    lines = Path(__file__).with_name("earlier_commands.txt").read_text(encoding="utf-8").splitlines()
    gone = {name for line in lines if not line.startswith("#") for name in missing(line)}
    named = INLINE.findall("\n".join(OLD_NAMES.findall(CHANGELOG.read_text(encoding="utf-8"))))
    assert gone
    assert {name for name in gone if not any(f"{each} ".startswith(f"{name} ") for each in named)} == set()


NODE = {"node_id": "n1", "bind_addr": "127.0.0.1:8080", "tls_bind_addr": "127.0.0.1:8443", "disks": [{"path": "/disk"}]}
TLS = {"certificate_file": "node.pem", "key_file": "node.key"}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda file: str(file.relative_to(ROOT)))
def test_a_configuration_in_a_document_can_be_read(document: Path) -> None:
    text = document.read_text(encoding="utf-8")
    schema = jsonschema.Draft202012Validator(
        json.loads((ROOT / "docs/reference/configuration.schema.json").read_bytes())
    )
    environment = dict.fromkeys(re.findall(r"\$\{(\w+)\}", text), "eight-letters-at-least") | {
        "SECRET": "a-secret-for-tests"
    }
    for language, block in BLOCK.findall(text):
        tree = read_yaml(block) if language == "yaml" else {}
        assert isinstance(tree, dict)
        rest = {} if "initial_cluster" in tree else {"initial_cluster": {"nodes": [NODE]}, "tls": TLS}
        if not tree.keys() & {"keys", "jobs", "include"}:  # access keys, a GitHub workflow, a GitLab pipeline
            settings_of({"auth": {"cluster_secret": "${SECRET}"}} | rest | tree, environment, document.name)
            schema.validate(tree)


def of_overview() -> Iterator[Any]:
    """Yield a test parameter for each command of the overview pages that is not covered elsewhere."""
    for program, arguments in called(shown_in(OVERVIEW)):
        command = shlex.join([*program.split(), *arguments])
        if not command.startswith(tuple(ELSEWHERE)):
            yield pytest.param(command, marks=() if command in QUICK else pytest.mark.deep)


@pytest.mark.parametrize("command", tuple(of_overview()))
def test_a_command_of_the_overview_works(command: str, tmp_path: Path) -> None:
    make = "make -o .venv/.runtime -o .venv/.ready "
    typed = command.replace("make ", make) if command.startswith("make ") else f".venv/bin/{command}"
    ended = Clone(tmp_path).run(typed)
    assert ended.returncode == 0, ended.stdout + ended.stderr


def test_each_overview_command_that_is_tested_elsewhere_names_an_existing_file() -> None:
    shown = [shlex.join([*program.split(), *arguments]) for program, arguments in called(shown_in(OVERVIEW))]
    for beginning, file in ELSEWHERE.items():
        assert any(command.startswith(beginning) for command in shown), f"no overview has {beginning} any more"
        assert (ROOT / file).exists()
