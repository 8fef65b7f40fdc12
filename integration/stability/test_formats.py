"""A format does not change without a new number, and a number does not change without a new release."""

from typing import Final

import msgspec

from impl.host.release import release
from integration.stability import formats

FREEZE: Final = "then run `make formats`"


def test_each_format_is_as_it_was_frozen_under_its_number() -> None:
    changed = {}
    for name, now in formats.current().items():
        file = formats.FROZEN / f"{name}-{now.number}.txt"
        assert file.exists(), f"{name} has a new number; raise the version in pyproject.toml, and {FREEZE}"
        before = formats.layouts_in(file.read_text())
        if differing := before.keys() ^ now.layouts.keys():
            changed[name] = sorted(f"{(before | now.layouts)[each]} {each}" for each in differing)
    assert changed == {}, f"give these formats new numbers, keep reading the old ones, and {FREEZE}"


def test_the_release_has_the_format_numbers_that_were_frozen_for_it() -> None:
    file = formats.FROZEN / f"release-{release()}.txt"
    numbers = formats.frozen_files(formats.current())[file]
    assert file.exists() and file.read_text() == numbers, f"raise the version in pyproject.toml, and {FREEZE}"


def test_a_description_changes_with_a_nested_field_but_not_with_names_that_are_not_stored() -> None:
    def layouts(name: str, *fields: tuple[str, type]) -> set[str]:
        inner = msgspec.defstruct(name, fields, array_like=True)
        return set(formats.described([msgspec.defstruct("Outer", [("inner", inner)])]))

    assert layouts("One", ("a", int)) == layouts("Other", ("b", int))
    assert layouts("One", ("a", int)).isdisjoint(layouts("One", ("a", int), ("b", str)))
    assert layouts("One", ("a", int)).isdisjoint(layouts("One", ("a", str)))
