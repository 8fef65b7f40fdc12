"""A program that follows the manual of an earlier commit keeps working, or the changelog says what it must do."""

import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from impl.server.config_file import read_tree, settings_of
from integration.stability import names
from integration.stability.commits import Capability, recorded
from integration.support.cluster import Nodes, running
from integration.support.lost_site import RECOVERABLE
from integration.support.packages import ROOT

RELEASES: Final = [commit for commit in recorded() if commit.has(Capability.STABLE_INTERFACES)]
EACH_RELEASE: Final = pytest.mark.parametrize(
    "release", [commit.folder / "interfaces" for commit in RELEASES], ids=[commit.name for commit in RELEASES]
)
OLDEST_IN_THE_GATE: Final = pytest.mark.parametrize(
    "release",
    [
        pytest.param(commit.folder / "interfaces", id=commit.name, marks=[pytest.mark.deep] if position else [])
        for position, commit in enumerate(RELEASES)
    ],
)


def run(*arguments: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-m", *map(str, arguments)], capture_output=True, text=True, check=False)


@EACH_RELEASE
@pytest.mark.parametrize("name", names.LISTS)
def test_nothing_stable_is_removed_changed_or_newly_required_unless_the_changelog_names_it(
    name: str, release: Path
) -> None:
    changelog = (ROOT / "docs/changelog.md").read_text()
    assert names.breaks((release / f"{name}.txt").read_text(), names.text_of(names.LISTS[name]()), changelog) == []


def test_only_new_owners_and_optional_members_are_compatible() -> None:
    assert names.breaks("a x! y\n", "a x! y z\nb w!\n") == []
    assert names.breaks("a x! y!\n", "a x y=1\n") == []
    assert names.breaks("a x! y\nb w\n", "a x! z!\n") == ["a has lost y", "a now requires z!", "b has lost w"]


def test_the_changelog_excuses_only_the_names_that_it_has_as_code() -> None:
    before = "log size:int=1 mode~fast mode~slow\nLock.take () 0:self! 1:wait\n. top:int=1\n"
    assert names.breaks(before, "", "`log.size`, `log.mode: fast`, `log.mode: slow`, `Lock.take()`, `top`") == []
    assert names.breaks("log size:int=1\n", "", "log.size, `size`, `log.size_max`, `catalog.size`") != []
    assert names.breaks("log mode~fast mode~slow\n", "", "`log.mode: fast`") == ["log has lost mode~slow"]


def test_the_name_of_an_owner_excuses_its_members_only_if_the_owner_is_gone() -> None:
    before, changelog = "checker:weaken 0 1\nchecker:verify 0 1\n", "`checker weaken`, `checker verify`"
    assert names.breaks(before, "checker:verify 0\n", changelog) == ["checker:verify has lost 1"]


@pytest.mark.gate
@OLDEST_IN_THE_GATE
def test_a_manifest_of_the_release_gives_the_same_verdicts_and_exit_codes(release: Path, tmp_path: Path) -> None:
    lock = shutil.copytree(release / "lock", tmp_path / "lock")
    verify = ("checker", "verify", lock / "run", "--manifest", lock / "spec/lock.toml")
    assert (ended := run(*verify)).returncode == 0, ended
    trace = lock / "run/traces/a.1.ndjson"
    trace.write_text(trace.read_text().replace('"held": false', '"held": true'))
    assert run(*verify).returncode == 1
    shutil.rmtree(lock / "run")
    assert run(*verify).returncode == 2


@pytest.mark.gate
@OLDEST_IN_THE_GATE
@pytest.mark.parametrize("plugin", ["system.py", "system.toml"])
def test_a_plugin_of_the_release_runs(plugin: str, release: Path, tmp_path: Path) -> None:
    for name in (plugin, "server.py"):
        shutil.copy(release / "plugin" / f"{name}.txt", tmp_path / name)
    options = ("--faults", "kill", "--seconds", 1, "--fault-seconds", 0.3, "--runs", tmp_path / "runs")
    assert (ended := run("tracegen", "run", "--system", tmp_path / plugin, *options)).returncode == 0, ended


@EACH_RELEASE
def test_a_configuration_of_the_release_is_valid(release: Path) -> None:
    file = release / "config.yaml"
    variables = dict.fromkeys(re.findall(r"\$\{(\w+)\}", file.read_text()), "a value of enough length for a secret")
    assert settings_of(read_tree(file), variables, file.name).nodes


@pytest.mark.gate
def test_amberio_exits_with_0_for_success_1_for_a_negative_result_and_2_for_an_error(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=RECOVERABLE)) as nodes:
        assert nodes.amberio("nodes", "list").code == 0
        assert nodes.amberio("nodes", "drain", "n9").code == 2
        assert nodes.amberio("cluster", "checkpoint").code == 1  # no origin keeps it
        assert nodes.stop("n1") == 0
    assert run("impl.server", "--config", tmp_path / "missing.yaml").returncode == 2
