"""No configuration or keys file can make the YAML reader use unbounded time or memory, drop a key, or show a secret."""

from collections.abc import Callable
from pathlib import Path

import pytest

from impl.access import credentials
from impl.base.errors import ConfigError
from impl.config.yaml_reader import BadYaml, read_yaml
from impl.server import config_file as config

LAUGHS = "\n".join(["a0: &a0 [x, x]", *(f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 9)}]" for n in range(1, 10))])
CHAIN = "\n".join(["a0: &a0 x", *(f"a{n}: &a{n} {'[' * 20}*a{n - 1}{']' * 20}" for n in range(1, 30))])


@pytest.mark.deep
@pytest.mark.parametrize("load", [credentials.load, config.read_tree])
@pytest.mark.parametrize(
    ("text", "error"),
    [
        (LAUGHS, "the aliases up to line 5 expand to over 10000 values"),
        ("keys: &keys [*keys]", "line 1 has a recursive alias"),
        ("keys: " + "[" * 50_000, "line 1 is nested more than 32 levels deep"),
        ("keys: 2001-99-99", "not valid YAML"),
        ("keys: [", "not valid YAML"),
        (CHAIN, "line 3 is nested more than 32 levels deep"),
        ("keys: [" + "a," * 200_000, "more than the limit of 200,000"),
        ("keys: " + "1:" * 40_000 + "1", "line 1 is longer than the limit of 65,536"),
        ("keys:\n- root: false\n  # - name: old\n  root: true", "line 4, column 3 repeats the key in line 2, column 3"),
    ],
    ids=["laughs", "itself", "deep", "date", "cut short", "deep by aliases", "many", "long", "repeated"],
)
def test_yaml_bombs_and_invalid_yaml_are_refused(
    tmp_path: Path, load: Callable[[Path], object], text: str, error: str
) -> None:
    file = tmp_path / "file.yaml"
    file.write_text(text)
    file.chmod(0o600)
    with pytest.raises(ConfigError, match=error):
        load(file)


@pytest.mark.parametrize("text", ["keys:\n\t- a: 1", "keys:\n- a:\xa01\n  b: 2", "a: 1\nb:\xa02\nc: 3"])
def test_a_character_that_looks_like_a_space_is_named_as_the_cause(text: str) -> None:
    with pytest.raises(BadYaml, match="replace tabs and no-break spaces"):
        read_yaml(text)


def test_a_few_aliases_are_fine(tmp_path: Path) -> None:
    file = tmp_path / "file.yaml"
    file.write_text("one: &one {a: [1, 2]}\ntwo: *one\nthree: {<<: *one, b: 3}\n")
    assert config.read_tree(file)["three"] == {"a": [1, 2], "b": 3}


@pytest.mark.parametrize(
    "text",
    [
        "s3: {a: 1}\ns3: {b: 2}",
        "root: 1\n'root': 1",
        'root: 1\n"r\\x6fot": 1',
        "root: 1\n!!str root: 1",
        "on: 1\ntrue: 1",
        "16: a\n0x10: b",
        "&key root: 1\n*key : 2",
        "<<: {a: 1}\n<<: {a: 2}",
        "<<: {a: 1,\n a: 2}",
        "- [{a: [{a: a}],\n a: 2}]",
    ],
)
def test_a_repeated_key_is_refused_with_both_lines_however_it_is_spelled(text: str) -> None:
    with pytest.raises(BadYaml, match=r"the key in line 2, .* repeats the key in line 1, "):
        read_yaml(text)


@pytest.mark.parametrize(
    ("text", "tree"),
    [
        ("[{a: a, b: a}, {a: {a: [a, a]}}]", [{"a": "a", "b": "a"}, {"a": {"a": ["a", "a"]}}]),
        ("[&x {a: 1}, &y {<<: *x, a: 2}, {<<: [*y, *x]}]", [{"a": 1}, {"a": 2}, {"a": 2}]),
        ("{1: a, '1': b}", {1: "a", "1": "b"}),
    ],
)
def test_keys_of_different_mappings_and_overrides_of_a_merge_are_not_repeated(text: str, tree: object) -> None:
    assert read_yaml(text) == tree


@pytest.mark.parametrize(
    "line",
    ["a: !@", "a: *@", "a: !!int @", "a: !!bool @", "a: !!timestamp @", "a: '@", "a: @\x01", "a: {{@}}", "@:\n@:"],
)
def test_no_message_shows_a_secret(line: str) -> None:
    with pytest.raises(BadYaml) as refused:
        read_yaml(line.replace("@", "hunter2"))
    assert "hunter2" not in str(refused.value)
