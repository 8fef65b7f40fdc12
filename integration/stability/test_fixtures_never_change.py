"""A fixture stands for what users have stored, so it is never edited or removed. A new recording is a new file."""

import re
import subprocess
from pathlib import Path
from typing import Final

import pytest

from integration.stability import digests
from integration.stability.commits import FIXTURES, recorded
from integration.stability.record import record
from integration.stability.sites import SITES

FROZEN: Final = re.compile(r"([0-9a-f]{8}|formats)/.+")
"""The paths of fixtures. Folders that were named after version numbers are in the history, and were edited there."""


def changed_since_added(folder: Path) -> list[str]:
    """Return the fixtures below `folder` that are missing, or differ from what git's history first had there."""

    def git(*arguments: str, given: str = "") -> list[str]:
        command = ["git", "-C", str(folder), "-c", "core.quotePath=false", *arguments]
        return subprocess.run(command, input=given, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()

    assert git("rev-parse", "--is-shallow-repository") == ["false"], "run `git fetch --unshallow`"
    options = (
        "--full-history",
        "--topo-order",
        "--no-renames",
        "--diff-filter=A",
        "--raw",
        "--no-abbrev",
        "--relative",
    )
    rows = (line.split("\t") for line in git("log", *options, "--format=", "--", ".") if line)
    first = {path: about.split()[3] for about, path in rows if FROZEN.fullmatch(path)}  # the oldest comes last
    assert first, "the history has no fixtures"
    present = [path for path in first if (folder / path).is_file()]
    blobs = git("hash-object", "--no-filters", "--stdin-paths", given="".join(f"{folder / path}\n" for path in present))
    now = dict(zip(present, blobs, strict=True))
    return sorted(path for path, blob in first.items() if now.get(path) != blob)


def test_the_fixtures_have_their_listed_digests() -> None:
    assert digests.found() == digests.listed(), "list a new file with `python -m integration.stability.digests`"


def test_every_fixture_belongs_to_a_commit_or_describes_a_format() -> None:
    assert [path for path in digests.found() if not FROZEN.fullmatch(path)] == []


def test_every_release_has_all_sites() -> None:
    files = [commit.folder / f"{name}.tar.xz" for commit in recorded() for name in SITES]
    assert [file for file in files if not file.is_file()] == []


@pytest.mark.gate
def test_every_fixture_has_the_content_with_which_it_was_first_added() -> None:
    assert changed_since_added(FIXTURES) == []


@pytest.mark.gate
def test_the_history_shows_a_fixture_that_was_edited_renamed_or_added_again(tmp_path: Path) -> None:
    folder = tmp_path / "fixtures"

    def commit(files: dict[str, str | None]) -> None:
        for path, text in files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).unlink() if text is None else (folder / path).write_text(text)
        git = ["git", "-C", str(tmp_path), "-c", "user.name=test", "-c", "user.email=test@example.com"]
        for arguments in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "--message", "change"]):
            subprocess.run([*git, *arguments], check=True, capture_output=True)

    edited, renamed, again = "0123abcd/edited", "formats/renamed", "0123abcd/again"
    commit({path: path for path in (edited, renamed, again, "0123abcd/kept", "1.0.0/old")})
    assert changed_since_added(folder) == []
    commit({edited: "new", renamed: None, "formats/other": renamed, again: None, "1.0.0/old": None})
    commit({again: "new"})
    assert changed_since_added(folder) == [again, edited, renamed]


@pytest.mark.gate
def test_a_commit_is_not_recorded_twice() -> None:
    with pytest.raises(SystemExit, match="2d04ddb2 exists, and fixtures are never rewritten"):
        record("2d04ddb")
