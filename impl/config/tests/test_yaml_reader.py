"""No configuration or keys file can make the YAML reader use unbounded time or memory."""

from collections.abc import Callable
from pathlib import Path

import pytest

from impl.access import credentials
from impl.base.errors import ConfigError
from impl.server import config_file as config

LAUGHS = "\n".join(["a0: &a0 [x, x]", *(f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 9)}]" for n in range(1, 10))])


@pytest.mark.parametrize("load", [credentials.load, config.read_tree])
@pytest.mark.parametrize(
    ("text", "error"),
    [
        (LAUGHS, "the aliases up to line 5 expand to over 10000 values"),
        ("keys: &keys [*keys]", "line 1 has a recursive alias"),
        ("keys: " + "[" * 50_000, "line 1 is nested more than 32 levels deep"),
        ("keys: 2001-99-99", "not valid YAML"),
        ("keys: [", "not valid YAML"),
    ],
    ids=["laughs", "itself", "deep", "date", "cut short"],
)
def test_yaml_bombs_and_invalid_yaml_are_refused(
    tmp_path: Path, load: Callable[[Path], object], text: str, error: str
) -> None:
    file = tmp_path / "file.yaml"
    file.write_text(text)
    file.chmod(0o600)
    with pytest.raises(ConfigError, match=error):
        load(file)


def test_a_few_aliases_are_fine(tmp_path: Path) -> None:
    file = tmp_path / "file.yaml"
    file.write_text("one: &one {a: [1, 2]}\ntwo: *one\nthree: {<<: *one, b: 3}\n")
    assert config.read_tree(file)["three"] == {"a": [1, 2], "b": 3}
