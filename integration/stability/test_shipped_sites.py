"""The smaller sites that 6a8c72c2, 66f85f9b and 2ea47b6b shipped as their own fixtures still open.

Each is kept in its commit's folder `shipped`, under the version number that the commit gave it. All three commits
shipped the same sites for 0.1.0, which are kept once. `NAME.json` has a summary of the response to each GET.
"""

import hashlib
import json
import shutil
import tarfile
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import pytest

from impl.protocol.upgrade import NEWEST
from integration.stability.commits import FIXTURES, git
from integration.support.cluster import Nodes, running
from integration.support.lost_site import RECOVERABLE, Successor
from integration.support.presets import DIRECTORY_ARCHIVE

SHIPPERS: Final = ("6a8c72c2", "66f85f9b", "2ea47b6b")
FOLDERS: Final = ("6a8c72c2/shipped/0.1.0", *(f"{commit}/shipped/1.0.0" for commit in SHIPPERS))
SMALL: Final = RECOVERABLE.plus(
    initial_cluster={"replication": {"total_slots": 4}}, s3={"part_bytes_min": 1}, advanced={"head_versions_max": 2}
)
CLUSTER: Final = SMALL.plus(
    bodies={"rules": [{"prefix": "coded/", "rs": {"k": 2, "m": 1}}]},
    trace={"enabled": True, "directory": "$ROOT/traces"},
)
SINGLE: Final = SMALL.plus(
    storage={"engine": "files"},
    archive=DIRECTORY_ARCHIVE | {"mode": "write_through"},
    log={"backend": "file", "directory": "$ROOT/log", "buckets": ["logged"], "ship_every_s": 0.05, "lease_s": 1},
)
HEADERS: Final = ("etag", "content-type", "x-amz-meta-colour", "x-amz-version-id", "x-amz-server-side-encryption")

pytestmark = pytest.mark.gate


def unpack(folder: str, name: str, root: Path) -> dict[str, str]:
    with tarfile.open(FIXTURES / folder / f"{name}.tar.xz") as archive:
        archive.extractall(root, filter="tar")
    return dict(json.loads((FIXTURES / folder / f"{name}.json").read_bytes()))


def summaries(nodes: Nodes, targets: Iterable[str]) -> dict[str, str]:
    assert nodes.iam("GetUser", UserName="carol")
    found = {}
    for target in targets:
        reply = nodes.request(f"GET {target}")
        body = hashlib.sha256(reply.body).hexdigest()[:16] if reply.status == 200 else ""
        found[target] = " ".join((str(reply.status), body, *(reply.headers.get(name, "-") for name in HEADERS)))
    return found


@pytest.mark.parametrize("commit", SHIPPERS)
def test_every_site_that_a_commit_shipped_is_kept_with_its_responses(commit: str) -> None:
    def blobs(revision: str, *folders: str) -> set[tuple[str, str]]:
        paths = (str(FIXTURES / folder) for folder in folders)
        rows = map(str.split, git("ls-tree", "-r", revision, *paths).decode().splitlines())
        return {
            (blob, "/".join(Path(path).parts[-2:]))
            for *_, blob, path in rows
            if Path(path).name.startswith(("cluster.", "single."))
        }

    shipped = blobs(commit, "0.1.0", "1.0.0")
    assert len(shipped) == 8
    assert shipped == blobs("HEAD", FOLDERS[0], f"{commit}/shipped")


@pytest.mark.parametrize("folder", FOLDERS)
@pytest.mark.parametrize("name", [pytest.param("cluster", marks=pytest.mark.deep), "single"])
def test_a_shipped_site_is_served_before_and_after_finalizing(folder: str, name: str, tmp_path: Path) -> None:
    expected = unpack(folder, name, tmp_path)
    if name == "cluster":
        nodes = Nodes(tmp_path, 3, preset=CLUSTER)
    else:
        nodes = Nodes(tmp_path, 1, preset=SINGLE, disk_names=("a", "b"))
    with running(nodes):
        assert summaries(nodes, expected) == expected
        assert nodes.json("cluster", "finalize")["version"] == NEWEST
        nodes.kill("n1")
        nodes.start("n1")
        assert summaries(nodes, expected) == expected


@pytest.mark.parametrize("folder", FOLDERS)
def test_a_shipped_site_is_recovered_from_its_origin(folder: str, tmp_path: Path) -> None:
    expected = unpack(folder, "single", tmp_path)
    shutil.rmtree(tmp_path / "disks")
    with running(Successor(tmp_path, 1, preset=SINGLE, origin=tmp_path / "archive")) as nodes:
        assert summaries(nodes, expected) == expected
