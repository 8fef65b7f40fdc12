"""A node works without the folders of its components, and leaves their data alone."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from impl.server.components import FOLDERS
from integration.support import presets
from integration.support.cluster import Nodes, running
from integration.support.packages import ROOT

pytestmark = pytest.mark.gate


@pytest.fixture
def without_components(tmp_path: Path) -> dict[str, str]:
    """Return the environment of a Python process in which no component can be imported."""
    blocked = dict.fromkeys(f"impl.components.{folder}" for folder in FOLDERS)
    (tmp_path / "sitecustomize.py").write_text(f"import sys\nsys.modules.update({blocked})\n")
    return {"PYTHONPATH": os.pathsep.join(filter(None, (str(tmp_path), os.environ.get("PYTHONPATH"))))}


def test_the_list_names_every_folder() -> None:
    assert {file.parent.name for file in (ROOT / "impl/components").glob("*/__init__.py")} == set(FOLDERS)


def test_a_node_serves_s3_without_any_component(tmp_path: Path, without_components: dict[str, str]) -> None:
    with running(Nodes(tmp_path, 1, preset=presets.ADMINISTERED, environment=without_components)) as nodes:
        s3 = nodes.client()
        s3.create_bucket(Bucket="photos")
        s3.put_object(Bucket="photos", Key="cat", Body=b"meow")
        assert s3.get_object(Bucket="photos", Key="cat")["Body"].read() == b"meow"
        assert [each["Key"] for each in s3.list_objects_v2(Bucket="photos")["Contents"]] == ["cat"]
        assert nodes.request("POST /photos/cat?select&select-type=2").status == 501
        assert nodes.request("GET /_admin/v1/volumes").status == 404
        assert ", ".join(FOLDERS) in nodes.log("n1")


@pytest.mark.deep
def test_a_missing_component_cannot_be_configured(tmp_path: Path, without_components: dict[str, str]) -> None:
    nodes = Nodes(tmp_path, 1, preset=presets.GRPC, listeners=("nbd",), environment=without_components)
    with closing(nodes):
        nodes.launch("n1")
        assert nodes.processes["n1"].wait(60) == 2
    assert "grpc is set but the component grpc is not installed" in nodes.log("n1")
    assert "nbd_bind_addr is set but the component volumes is not installed" in nodes.log("n1")


def test_a_node_without_volumes_keeps_them_in_the_checkpoint(
    tmp_path: Path, without_components: dict[str, str]
) -> None:
    with running(Nodes(tmp_path, 1, preset=presets.ADMINISTERED, more={"archive": presets.DIRECTORY_ARCHIVE})) as nodes:
        assert nodes.request("PUT /_admin/v1/volumes/disk?size_bytes=1048576").status == 200
        assert nodes.request("POST /_admin/v1/recovery/checkpoint").status == 200
        nodes.stop("n1")
        nodes.environment = without_components
        nodes.start()
        assert b"lacks the component" in nodes.request("POST /_admin/v1/recovery/checkpoint").body
        assert nodes.request("POST /_admin/v1/recovery/verify").json["volumes"] == 1
