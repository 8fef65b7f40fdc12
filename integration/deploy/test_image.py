"""The image for users can do all that the manual says of a server, without root."""

import json
import subprocess
from collections.abc import Callable, Iterator
from importlib.metadata import version
from typing import Any

import pytest

from integration.admin.spans import span_collector
from integration.deploy.containers import IMAGE_USER, Containers
from integration.deploy.features import FEATURES, KEY, PRESET
from integration.support.cluster import Nodes, running, wait_until

pytestmark = pytest.mark.containers


@pytest.fixture(scope="module")
def collector() -> Iterator[tuple[str, list[Any]]]:
    with span_collector() as started:
        yield started


@pytest.fixture(scope="module")
def node(collector: tuple[str, list[Any]], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Containers]:
    preset = PRESET.plus(opentelemetry={"endpoint": collector[0]}, trace={"directory": "/disk/traces"})
    with running(Containers(tmp_path_factory.mktemp("image"), 1, preset=preset)) as started:
        started.client(key=KEY).create_bucket(Bucket="lake")
        yield started


def inside(node: Containers, *command: str) -> str:
    return subprocess.check_output(["docker", "exec", node.label.name("n1"), *command], text=True, timeout=300)


def inspected(node: Containers) -> Any:
    return json.loads(subprocess.check_output(["docker", "inspect", node.label.name("n1")], timeout=60))[0]


def test_the_image_has_our_commands_and_states_its_version(node: Containers) -> None:
    for command in ("amberio", "checker"):
        assert inside(node, command, "--version") == f"{command} {version('amberio')}\n"
    assert inspected(node)["Config"]["Labels"]["org.opencontainers.image.version"] == version("amberio")


def test_the_node_is_not_root_and_cannot_change_its_program(node: Containers) -> None:
    assert inside(node, "stat", "--format=%u", "/proc/1") == f"{IMAGE_USER}\n"
    assert inside(node, "find", "/opt/amberio", "/usr/local/bin", "-writable") == ""


def test_the_image_does_not_include_zfec(node: Containers) -> None:
    assert inside(node, "find", "/opt/amberio/packages", "-maxdepth", "1", "-iname", "zfec*") == ""


@pytest.mark.parametrize("feature", FEATURES)
def test_each_feature_works_in_the_image(feature: Callable[[Nodes], None], node: Containers) -> None:
    feature(node)


def test_the_container_exports_spans(node: Containers, collector: tuple[str, list[Any]]) -> None:
    wait_until(lambda: collector[1])


def test_docker_reports_the_container_as_healthy(node: Containers) -> None:
    wait_until(lambda: inspected(node)["State"]["Health"]["Status"] == "healthy", every_s=0.5)
