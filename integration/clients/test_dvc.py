"""DVC pushes two revisions of a data set, pulls each into an empty cache, and collects the older one."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import os
import shutil
from pathlib import Path

import pytest

from integration.support.clients import (
    SIZES,
    ClusterUnderTest,
    alter,
    assert_same,
    bucket,  # noqa: F401
    installed,
    keys_of,
    listed,
    place,  # noqa: F401
    plant,
    recipe,
    run,
    size_bytes,
    started,  # noqa: F401
    tree,
)

pytestmark = [pytest.mark.clients, pytest.mark.deep]


def test_revisions_are_pushed_pulled_and_collected(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    path = f"{installed('dvc') / 'dvc/bin'}:{os.defpath}"
    own = keys_of(PATH=path, HOME=str(tmp_path), DVC_NO_ANALYTICS="1", DVC_SITE_CACHE_DIR=str(tmp_path / "site"))

    def dvc(url: str, command: str) -> None:
        run("bash", "-ec", f"{recipe('DVC', bucket=bucket)}dvc {command}", env=own | {"ENDPOINT": url}, cwd=tmp_path)

    def pulled(url: str) -> dict[str, str]:
        for directory in ("data", ".dvc/cache", "site"):
            shutil.rmtree(tmp_path / directory)
        dvc(url, "pull")
        return tree(tmp_path / "data")

    planted, pointer = plant(tmp_path / "data", SIZES.files), tmp_path / "data.dvc"
    run("bash", "-ec", "dvc init --no-scm; dvc config core.check_update false; dvc add data", env=own, cwd=tmp_path)
    first, first_pointer, total = dict(planted), pointer.read_text(), size_bytes(tmp_path / "data")
    keys = [f"dvc/files/md5/{md5[:2]}/{md5[2:]}" for md5 in planted.values()]
    with place.midway(bucket, keys, total // 2) as url, place.figure("dvc", "push", total, len(planted)):
        dvc(url, "push")
    alter(tmp_path / "data", planted)
    dvc(place.urls[0], "add data; dvc push")
    second_pointer = pointer.read_text()
    pointer.write_text(first_pointer)
    with place.midway(bucket, keys, total // 2) as url, place.figure("dvc", "pull", total, len(first)):
        assert_same(pulled(url), first)

    pointer.write_text(second_pointer)
    place.revive()
    dvc(place.urls[-1], "gc --workspace --cloud --force")
    left = {"".join(key.split("/")[-2:]) for key in listed(place.client(), bucket) if not key.endswith(".dir")}
    assert_same(left, set(planted.values()))
    assert_same(pulled(place.urls[0]), planted)
