"""The Docker registry keeps images in a bucket. skopeo pushes and pulls them, and a deleted one is collected."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import hashlib
import json
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from integration.support.clients import (
    MIB,
    SIZES,
    ClusterUnderTest,
    assert_same,
    bucket,  # noqa: F401
    in_background,
    keys_of,
    large_file,
    listed,
    place,  # noqa: F401
    recipe,
    run,
    started,  # noqa: F401
)
from integration.support.packages import need
from tracegen.backends.spawning import free_ports

pytestmark = [pytest.mark.clients, pytest.mark.deep]
OCI = "application/vnd.oci.image"
SKOPEO = ("skopeo", "--insecure-policy")


def build_image(directory: Path, size_bytes: int) -> set[str]:
    """Write an image with one layer in skopeo's format `dir`. Returns the digests of its blobs."""

    def blob(content: bytes, media_type: str) -> dict[str, object]:
        (directory / (digest := hashlib.sha256(content).hexdigest())).write_bytes(content)
        return {"mediaType": f"{OCI}.{media_type}", "digest": f"sha256:{digest}", "size": len(content)}

    directory.mkdir()
    large_file(file := directory.with_suffix(".bin"), size_bytes)
    with tarfile.open(archive := directory.with_suffix(".tar"), "w") as tar:
        tar.add(file, file.name)
    layer = blob(archive.read_bytes(), "layer.v1.tar")
    about = {"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]}}
    manifest = {"schemaVersion": 2, "config": blob(json.dumps(about).encode(), "config.v1+json"), "layers": [layer]}
    (directory / "manifest.json").write_text(json.dumps(manifest | {"mediaType": f"{OCI}.manifest.v1+json"}))
    return blobs_in(directory)


def blobs_in(image: Path) -> set[str]:
    return {hashlib.sha256(file.read_bytes()).hexdigest() for file in image.iterdir() if file.name != "version"}


@contextmanager
def registry(url: str, bucket: str, configuration: Path) -> Iterator[str]:
    """Run a Docker registry on a bucket, and yield the `docker://` prefix of its images."""
    [port] = free_ports(1)
    configuration.write_text(recipe("Docker registry", url, bucket))
    environment = keys_of(REGISTRY_HTTP_ADDR=f"127.0.0.1:{port}", REGISTRY_LOG_LEVEL="error")
    with in_background("docker-registry", "serve", configuration, env=environment, port=port):
        yield f"docker://127.0.0.1:{port}"


def test_images_are_pushed_collected_and_pulled(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    need("docker-registry", "skopeo")
    large_bytes = max(SIZES.large_bytes, 33 * MIB)  # above 32 MiB, the registry copies an upload in parts
    kept, configuration = build_image(tmp_path / "kept", large_bytes), tmp_path / "config.yml"
    build_image(tmp_path / "deleted", MIB)
    copy = (*SKOPEO, "copy", "--preserve-digests", "--src-tls-verify=false", "--dest-tls-verify=false")
    with place.midway(bucket, ["registry/"], large_bytes // 2) as url, registry(url, bucket, configuration) as images:
        with place.figure("registry", "push", large_bytes):
            for name in ("kept", "deleted"):
                run(*copy, f"dir:{name}", f"{images}/{name}", cwd=tmp_path)
        run(*SKOPEO, "delete", "--tls-verify=false", f"{images}/deleted")
        run("docker-registry", "garbage-collect", configuration, env=keys_of())
    assert_same({key.split("/")[-2] for key in listed(place.client(), bucket) if "/blobs/" in key}, kept)
    place.revive()
    with place.midway(bucket, ["registry/"], large_bytes // 2) as url, registry(url, bucket, configuration) as images:
        run(*copy, f"{images}/kept", "dir:pulled", cwd=tmp_path)
    assert blobs_in(tmp_path / "pulled") == kept
