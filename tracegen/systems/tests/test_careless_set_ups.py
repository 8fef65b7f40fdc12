"""Options with which a run would test less than its user meant."""

import pytest

from tracegen.cli.options import parse_options
from tracegen.core.errors import HarnessError


def test_an_option_cannot_have_two_values() -> None:
    assert parse_options(["log=wal", "log=wal"]) == {"log": "wal"}
    for assignments, mutants in ((["log=wal", "log=none"], []), (["mutant=a"], ["b"])):
        with pytest.raises(HarnessError, match="two values"):
            parse_options(assignments, mutants)
