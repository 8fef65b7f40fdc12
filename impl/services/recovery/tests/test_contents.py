"""No kind of register is left out of the checkpoint by accident."""

import re
from pathlib import Path

import impl
from impl.base.model import SYSTEM_START
from impl.services.recovery import contents
from impl.services.recovery.contents import NOT_SAVED, SAVED


def test_every_prefix_of_system_paths_is_saved_or_has_a_reason_not_to_be() -> None:
    sources = "\n".join(file.read_text() for file in Path(impl.__file__).parent.rglob("*.py"))
    declared = {SYSTEM_START + name for name in re.findall(r'= SYSTEM_START \+ "([a-z][^"]*)"', sources)}
    assert len(declared) > 10
    assert declared - SAVED.keys() - NOT_SAVED.keys() == set()


def test_every_exception_names_a_prefix_that_exists() -> None:
    sources = "\n".join(file.read_text() for file in Path(impl.__file__).parent.rglob("*.py"))
    literal = re.findall(r'^    (\w+_START \+ "[^"]+"):', Path(contents.__file__).read_text(), re.MULTILINE)
    assert literal and [each for each in literal if f"= {each}" not in sources] == []
