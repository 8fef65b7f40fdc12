"""The configured credentials file is reloaded when it changes, even if the last attempt refused it."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from impl.access.keys_file import KeysFile, read

PASSES = 3


class Operator:
    """A simulated operator who edits credentials files and observes which ones the node reloads."""

    def __init__(self, configured: Path) -> None:
        self.configured = configured
        self.reloaded: list[str] = []
        self.failures: list[Exception] = []

    async def reload(self) -> None:
        self.reloaded.append(self.configured.name)
        if self.failures:
            raise self.failures.pop()

    def edit(self, keys: KeysFile, *edits: Callable[[], object]) -> list[str]:
        """Make the edits, with several polls after each, and return the names of the files that were reloaded."""
        self.reloaded = []

        async def run_pass() -> None:
            for edit in edits:
                edit()
                for _ in range(PASSES):
                    with suppress(ZeroDivisionError):
                        await keys.run_pass(self.configured, self.reload)

        asyncio.run(run_pass())
        return self.reloaded


def test_the_configured_file_is_followed_whether_or_not_it_was_accepted(tmp_path: Path) -> None:
    old, new = tmp_path / "old.yaml", tmp_path / "new.yaml"
    old.write_text("keys: [{access_key_id: AKIAOLD, secret: a-secret-of-old}]")
    old.chmod(0o600)
    new.write_text("keys: [{access_key_id: AKIANEW")
    operator, keys = Operator(old), KeysFile(old)
    assert operator.edit(keys, lambda: None) == []
    assert operator.edit(keys, lambda: old.write_text("keys: []")) == ["old.yaml"]
    assert operator.edit(keys, lambda: setattr(operator, "configured", new)) == ["new.yaml"], "once, as it is refused"
    fixed = "keys: [{access_key_id: AKIANEW, secret: a-secret-of-new}]"
    assert operator.edit(keys, lambda: old.write_text(fixed), lambda: new.write_text(fixed)) == ["new.yaml"]
    assert operator.edit(keys, lambda: new.chmod(0o600), new.unlink) == ["new.yaml"] * 2


@pytest.mark.parametrize(
    ("old", "new", "kept"),
    [
        ("{access_key_id: AKIAUSER, secret: secret-of-user, name: ops, token: token-of-twenty-letters}", "5", "ROOT"),
        ("secret-of-user", "short", "ROOT"),
        ("token:", "tokn:", "ROOT"),
        ("root: true", "root: no way", "USER"),
        ("name: ops, root", "name: -, root", "USER"),
        ("root: true", "root: true, unknown: 1", "ROOT USER"),
        ("]", "", "ROOT USER"),
        ("keys:", "kyes:", "ROOT USER"),
    ],
)
def test_a_refused_file_revokes_the_keys_that_its_list_lacks(tmp_path: Path, old: str, new: str, kept: str) -> None:
    file = tmp_path / "keys.yaml"
    file.write_text(
        "keys: [{access_key_id: AKIAROOT, secret: secret-of-root, name: ops, root: true},\n"
        "  {access_key_id: AKIAUSER, secret: secret-of-user, name: ops, token: token-of-twenty-letters}]"
    )
    file.chmod(0o600)
    keys = KeysFile(file)
    keys.take_over(read(file))
    file.write_text(file.read_text().replace(old, new))
    asyncio.run(keys.revoke_unlisted(file))
    assert [each.access_key_id.removeprefix("AKIA") for each in keys.ring.keys.identities()] == kept.split()
    assert not keys.ring.keys.is_operator("ops")


def test_a_file_that_could_not_be_reloaded_for_an_unexpected_reason_is_tried_again(tmp_path: Path) -> None:
    file = tmp_path / "keys.yaml"
    file.write_text("keys: [{access_key_id: AKIAOLD, secret: a-secret-of-old}]")
    file.chmod(0o600)
    operator, keys = Operator(file), KeysFile(file)
    operator.failures = [ZeroDivisionError("a bug")]
    assert operator.edit(keys, file.unlink) == ["keys.yaml"] * 2
