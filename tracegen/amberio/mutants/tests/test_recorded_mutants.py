"""A mutant's file is code, so a run that is repeated cannot choose one."""

from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from tracegen.cli.main import app


@pytest.mark.parametrize("command", ["replay", "shrink"])
def test_a_run_is_repeated_with_a_mutants_file_only_if_the_user_names_it(command: str, tmp_path: Path) -> None:
    (tmp_path / "run.json").write_bytes(msgspec.json.encode({"mutants": ["accept-below-promise", "evil.diff"]}))
    for options in ([], ["--mutant", "evil.diff"]):
        result = CliRunner().invoke(app, [command, str(tmp_path), *options], catch_exceptions=False)
        assert ("is not the directory of a run" if options else "add --mutant evil.diff") in result.output
