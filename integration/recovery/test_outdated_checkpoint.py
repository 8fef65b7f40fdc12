"""`amberio recover` needs consent for a checkpoint that its site has left behind."""

import shutil
from pathlib import Path

import pytest

from integration.support.cluster import Nodes, running
from integration.support.lost_site import RECOVERABLE, Successor

pytestmark = pytest.mark.gate


def problems(place: Path) -> list[str]:
    """Return the problems that a dry run finds in the checkpoint in a directory."""
    return list(Successor(place.parent / "new", 1, origin=place).attempt("--dry-run", "--json").json["problems"])


def assert_refused(place: Path) -> None:
    (problem,) = problems(place)
    real = Successor(place.parent / "new", 1, origin=place).attempt()
    assert "is outdated" in problem and real.code == 2 and problem in real.err and "--accept-problems" in real.err


def save(site: Nodes) -> None:
    site.json("cluster", "checkpoint")


@pytest.mark.deep
def test_the_checkpoint_at_a_read_only_or_abandoned_origin_is_refused(tmp_path: Path) -> None:
    (place := tmp_path / "origin").mkdir()
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE)) as site:
        site.json("origin", "attach", "edge", f"file://{place}", "--mode", "write_through")
        save(site)
        assert problems(place) == []
        site.json("origin", "change", "edge", "--read-only")
        assert_refused(place)
        assert site.request("POST /_admin/v1/buckets/edge/origin", b'{"is_read_only": false}').status == 200
        save(site)
        assert problems(place) == []
        assert site.request("DELETE /_admin/v1/buckets/edge/origin?objects=abandon").status == 200
    assert_refused(place)


@pytest.mark.deep
def test_an_outdated_checkpoint_is_reported_until_it_is_marked_or_forgotten(tmp_path: Path) -> None:
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE)) as site:

        def reported(*options: str) -> list[str]:
            losses = site.amberio("cluster", "checkpoint", "--json", *options).json["losses"]
            return [
                name for name in names for loss in losses if f"checkpoint at file://{tmp_path / name}" in loss["text"]
            ]

        for name in (names := ("returns", "gone", "pointer")):
            (tmp_path / name).mkdir()
            site.json("origin", "attach", name, f"file://{tmp_path / name}", "--mode", "write_through")
        for name in ("pointer", "returns", "gone"):
            save(site)
            (tmp_path / name).rename(tmp_path / f"{name}-away")
            assert site.request(f"DELETE /_admin/v1/buckets/{name}/origin?objects=abandon").status == 200
        assert reported() == ["returns", "gone"]
        (tmp_path / "returns-away").rename(tmp_path / "returns")
        assert reported() == ["gone"]
        assert reported("--forget-outdated") == []
    assert any("is outdated" in problem for problem in problems(tmp_path / "returns"))


def test_the_checkpoint_at_a_former_default_origin_is_refused(tmp_path: Path) -> None:
    (tmp_path / "first").mkdir()
    for name in ("first", "second"):
        preset = RECOVERABLE.plus(archive={"archive_type": "directory", "directory": {"path": str(tmp_path / name)}})
        if name == "second":
            shutil.copytree(tmp_path / "first", tmp_path / name)
        with running(Nodes(tmp_path / "old", 1, preset=preset)) as site:
            save(site)
        assert problems(tmp_path / name) == []
    assert_refused(tmp_path / "first")
