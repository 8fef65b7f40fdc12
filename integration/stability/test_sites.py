"""What was stored with any earlier commit opens, whole, with this checkout (docs/status.md#what-stays-stable)."""

import shutil
from collections.abc import Collection, Sequence
from itertools import cycle
from pathlib import Path
from typing import Any

import pytest

from integration.stability.commits import Capability, Commit, recorded
from integration.stability.reads import differences
from integration.stability.record import record_site
from integration.stability.reopening import check_recovery, check_upgrade, unpacked, upgraded, wait_until_shipped
from integration.stability.sites import ADMIN, SITES, Site
from integration.support.cluster import running, wait_until

ALL = [pytest.param(commit, name, id=f"{commit.name}-{name}") for commit in recorded() for name in SITES]
WITH_ORIGIN = [each for each in ALL if each.values[1] != "cluster"]
WITH_CHECKPOINT = [each for each in WITH_ORIGIN if each.values[0].has(Capability.CHECKPOINTS)]
ONE_OF_EACH_COMMIT = [f"{commit.name}-{name}" for commit, name in zip(recorded(), cycle(reversed(SITES)))]
OLDEST_WITH_CHECKPOINT = [each.id for each in WITH_CHECKPOINT if each.values[0] == WITH_CHECKPOINT[0].values[0]]


def with_gate(cases: Sequence[Any], ids: Collection[str]) -> list[Any]:
    """Return the cases, of which only those with these ids run in the gate."""
    return [pytest.param(*each.values, id=each.id, marks=() if each.id in ids else pytest.mark.deep) for each in cases]


def is_saved(site: Site) -> bool:
    """Save the checkpoint, and return whether a recovery would lose nothing.

    A node that has crashed warns of its late requests for 15 minutes. Those of a recorded site cannot arrive any more.
    """
    losses = site.send(f"POST {ADMIN}/recovery/checkpoint", b"{}", "root").json.get("losses")
    return losses is not None and all("a late request may undo" in each["text"] for each in losses)


def test_a_response_may_gain_fields_but_must_keep_its_values_and_lists() -> None:
    before = {"status": 200, "document": {"a": "1", "list": [{"b": 2}], "none": "", "empty": {}}}

    def changed(**document: object) -> list[str]:
        return [path for path, *_ in differences(before, {"status": 200, "document": before["document"] | document})]

    assert changed(new="1", list=[{"b": 2, "c": 3}]) == []
    assert changed(a=None, list=[{"b": 3}]) == ["/document/a", "/document/list/0/b"]
    assert changed(list=[{"b": 2}] * 2, none={"a": "1"}) == ["/document/list", "/document/none"]
    assert changed(empty={"a": "1"}) == ["/document/empty"]
    assert [*differences(before, {"status": 404, "error": "NoSuchKey"})] == [("/status", 200, "404 NoSuchKey")]


@pytest.mark.gate
@pytest.mark.parametrize(("commit", "name"), with_gate(ALL, ONE_OF_EACH_COMMIT))
def test_a_site_gives_the_same_responses_after_an_upgrade(
    commit: Commit, name: str, tmp_path: Path, is_small: bool
) -> None:
    check_upgrade(commit.folder / f"{name}.tar.xz", tmp_path, is_small)


@pytest.mark.gate
@pytest.mark.parametrize(("commit", "name"), with_gate(WITH_CHECKPOINT, OLDEST_WITH_CHECKPOINT))
def test_a_site_gives_the_same_responses_after_a_recovery(commit: Commit, name: str, tmp_path: Path) -> None:
    with unpacked(commit.folder / f"{name}.tar.xz", tmp_path) as recording:
        check_recovery(recording, tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize(("commit", "name"), WITH_ORIGIN)
def test_a_site_that_is_lost_after_its_upgrade_is_recovered(commit: Commit, name: str, tmp_path: Path) -> None:
    with unpacked(commit.folder / f"{name}.tar.xz", tmp_path) as recording:
        with running(upgraded(recording, tmp_path)) as site:
            site.call(f"POST {ADMIN}/cluster/finalize", {})
            wait_until_shipped(recording)
            wait_until(lambda: is_saved(site), "data is at risk", every_s=1)
        check_recovery(recording, tmp_path, has_lost_backlog=False)


@pytest.mark.deep
@pytest.mark.parametrize(("commit", "name"), ALL)
def test_a_site_that_the_commit_fills_now_is_upgraded_and_recovered(commit: Commit, name: str, tmp_path: Path) -> None:
    file = tmp_path / "site.tar.xz"
    record_site(name, commit, tmp_path / "site", file)
    shutil.rmtree(tmp_path / "site")
    check_upgrade(file, tmp_path / "site")
    with unpacked(file, tmp_path / "lost") as recording:
        if recording.has_checkpoint:
            check_recovery(recording, tmp_path / "lost")
