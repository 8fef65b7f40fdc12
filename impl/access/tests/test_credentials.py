"""The credentials file: all errors are reported at once, and no repr or error shows a possible secret."""

from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from impl.access.credentials import ANONYMOUS, Credentials, Identity, load
from impl.base.errors import ConfigError
from impl.base.text import FILE_BYTES_MAX

SECRET = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"


def entry(**changes: object) -> dict[str, Any]:
    right = {"access_key_id": "AKIAIOSFODNN7EXAMPLE", "secret": SECRET, **changes}
    return {key: value for key, value in right.items() if value is not None}


def read(directory: Path, content: object, mode: int = 0o600) -> Credentials:
    file = directory / "credentials.yaml"
    file.write_text(content if isinstance(content, str) else yaml.safe_dump(content))
    file.chmod(mode)
    return load(file)


def problems(directory: Path, content: object) -> list[str]:
    with pytest.raises(ConfigError) as raised:
        read(directory, content)
    return str(raised.value).splitlines()


def test_keys_are_found_by_their_id_with_their_name_and_root_flag(tmp_path: Path) -> None:
    other = entry(access_key_id="backup", name="nightly", root=True)
    credentials = read(tmp_path, {"keys": [entry(), other]})
    assert credentials.identities() == (
        Identity("AKIAIOSFODNN7EXAMPLE", "AKIAIOSFODNN7EXAMPLE"),
        Identity("backup", "nightly", root=True),
    )
    found = credentials.find("backup")
    assert found is not None and found.secret == SECRET and found.identity.root
    assert credentials.find("nobody") is None and credentials.find("") is None
    assert ANONYMOUS.anonymous and not found.identity.anonymous


def test_every_error_is_named_at_once_one_a_line(tmp_path: Path) -> None:
    keys = [entry(access_key_id="a/b"), entry(secret="short"), entry(root="yes"), entry(nmae="x"), {"secret": SECRET}]
    lines = problems(tmp_path, {"keys": [*keys, entry(name="two words")], "kyes": []})
    for place in ("keys[0].access_key_id", "keys[1].secret", "keys[2].root", "keys[2].access_key_id", "keys[3].nmae"):
        assert any(f" {place} is " in line for line in lines), place
    for place in ("keys[3].access_key_id", "keys[4].access_key_id", "keys[5].name", "kyes"):
        assert any(f" {place} is " in line for line in lines), place
    assert all(line.startswith("credentials.yaml: ") for line in lines)


def test_a_name_must_not_be_the_access_key_id_of_another_account(tmp_path: Path) -> None:
    namesake = entry(access_key_id="backup", name="AKIAIOSFODNN7EXAMPLE")
    (line,) = problems(tmp_path, {"keys": [namesake, entry(name="other")]})
    assert " keys[0].name is " in line and "keys[1]" in line
    assert len(read(tmp_path, {"keys": [entry(name="same"), entry(access_key_id="backup", name="same")]})) == 2


@pytest.mark.parametrize("content", [{}, {"keys": []}, {"keys": None}, [], "", "keys: 3", "keys: [3]"])
def test_a_file_without_keys_is_refused(tmp_path: Path, content: object) -> None:
    assert problems(tmp_path, content)


@pytest.mark.parametrize(
    "content",
    [
        f"keys: {SECRET}",
        f"keys: [{SECRET}]",
        f"{SECRET}",
        f"keys:\n  - secret: [{SECRET}]\n    access_key_id: {{x: {SECRET}}}\n    name: [{SECRET}]\n    root: {SECRET}",
        f"keys:\n  - secret: '{SECRET} '\n    access_key_id: {SECRET}",
        f"keys:\n  - access_key_id: abc\n    secrt: {SECRET}",
        f"keys:\n  - secret: {SECRET}: {SECRET}\n",
        f"keys:\n  - secret: '{SECRET}\n",
        f"keys:\n  - secret: !!python/object {SECRET}\n",
        f"keys:\n  - secret: *{SECRET}\n",
    ],
)
def test_no_error_shows_a_value_wherever_the_secret_was_written(tmp_path: Path, content: str) -> None:
    with pytest.raises(ConfigError) as raised:
        read(tmp_path, content)
    assert SECRET not in str(raised.value) and raised.value.__cause__ is None


def test_a_yaml_error_names_its_line(tmp_path: Path) -> None:
    assert "not valid YAML in line 3" in problems(tmp_path, "keys:\n  - name: x\n    secret: *nowhere\n")[0]


def test_no_repr_shows_a_secret(tmp_path: Path) -> None:
    credentials = read(tmp_path, {"keys": [entry()]})
    found = credentials.find("AKIAIOSFODNN7EXAMPLE")
    assert SECRET not in repr(credentials) + repr(found) + str(found) + f"{[found]}"


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o644, 0o620])
def test_a_file_that_others_may_open_is_refused(tmp_path: Path, mode: int) -> None:
    with pytest.raises(ConfigError, match=rf"others can read .*mode {mode:04o}.*chmod 600"):
        read(tmp_path, {"keys": [entry()]}, mode)


def test_a_file_that_is_not_there_or_much_too_long_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no such file"):
        load(tmp_path / "nowhere.yaml")
    with pytest.raises(ConfigError, match="cannot be read"):
        load(tmp_path)
    with pytest.raises(ConfigError, match="larger than the limit"):
        read(tmp_path, "#" * (FILE_BYTES_MAX + 1))


@settings(deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(st.binary(max_size=200) | st.text(alphabet="keys:-[]{}!&*?|>' \n\tsecret0.", max_size=60).map(str.encode))
def test_loading_an_arbitrary_file_raises_only_configuration_errors(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "credentials.yaml"
    file.write_bytes(content)
    try:
        load(file)
    except ConfigError:
        pass


def test_keys_of_one_name_are_one_account_also_by_the_id_that_older_versions_kept_as_owner(tmp_path: Path) -> None:
    renamed = [entry(name="alice"), entry(access_key_id="AKIASECOND", name="alice"), entry(access_key_id="backup")]
    credentials = read(tmp_path, {"keys": renamed})
    owners = ("AKIAIOSFODNN7EXAMPLE", "AKIASECOND", "alice", "backup", "gone", "")
    assert [credentials.account_of(owner) for owner in owners] == ["alice", "alice", "alice", "backup", "gone", ""]


def test_a_new_key_joins_the_account_of_an_unnamed_key_by_using_its_id_as_name(tmp_path: Path) -> None:
    heir = entry(access_key_id="AKIAHEIR", name="AKIAIOSFODNN7EXAMPLE")
    for keys in ([entry(), heir], [heir]):
        found = read(tmp_path, {"keys": keys}).find("AKIAHEIR")
        assert found is not None and found.identity.owner == "AKIAIOSFODNN7EXAMPLE"


def test_a_bearer_token_is_long_unique_and_never_shown(tmp_path: Path) -> None:
    token = "b7Yp0qX1vN8sT4uK2rWz"
    assert repr(read(tmp_path, {"keys": [entry(token=token)]}).find_token(token)).count(token) == 0
    (short,) = problems(tmp_path, {"keys": [entry(token="short-token")]})
    assert " keys[0].token is (hidden)" in short
    (twice,) = problems(tmp_path, {"keys": [entry(token=token), entry(access_key_id="other", token=token)]})
    assert " keys[1].token is (hidden): keys[0] has it" in twice and token not in twice
