"""Each command marks the bundled TLC's result on a user's spec as provisional."""

import shutil
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker import resources
from checker.cli.main import app
from checker.modelcheck.model import read_suite
from checker.scope import PROVISIONAL
from checker.testing import ProvisionalWarning, assert_trace
from checker.tests.conftest import LockRun
from checker.trace import manifest as manifests
from checker.verify import Options

STILL = "---- MODULE Still ----\nVARIABLE end\nInit == end = 1\nNext == UNCHANGED end\n====\n"


def test_a_spec_is_ours_only_if_all_its_files_come_with_amberio(tmp_path: Path) -> None:
    specs = resources.specs()
    assert all(manifests.read(file).is_ours for file in manifests.in_folder(specs))
    assert not manifests.read(specs / "register/manifest.toml", [tmp_path]).is_ours
    shutil.copytree(specs / "access", tmp_path / "access")
    assert [read_suite("access", each).models[0].scope.is_ours for each in (specs, tmp_path)] == [True, False]


@pytest.mark.deep
@pytest.mark.parametrize("command", ["verify", "audit", "explore", "model"])
def test_a_provisional_result_exits_with_2_if_the_command_is_strict(lock: LockRun, command: str) -> None:
    lock.turns(1)
    (module := lock.manifest.with_name("Still.tla")).write_text(STILL)
    module.with_suffix(".cfg").write_text("INIT Init NEXT Next")
    lock.manifest.write_text(f'explore = "Still"\n{lock.manifest.read_text()}')
    subject = [str(module)] if command == "model" else [str(lock.write()), "--manifest", str(lock.manifest)]
    result = CliRunner().invoke(app, [command, *subject, "--strict"])
    assert result.exit_code == 2 and result.stdout.endswith(f"({PROVISIONAL})\n"), result.output


@pytest.mark.deep
def test_an_assertion_that_passes_provisionally_warns(lock: LockRun) -> None:
    lock.turns(1)
    with pytest.warns(ProvisionalWarning, match="checker tlc install"):
        assert_trace(lock.write(), lock.manifest, Options(is_brief=True))
