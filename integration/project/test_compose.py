"""The Compose files agree with the server."""

import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from impl.config.file import read_tree, settings_of
from integration.support.packages import from_conda_forge

ROOT = Path(__file__).resolve().parents[2]
CLUSTER = ROOT / "examples/deploy/compose/cluster.yaml"


def written(file: Path) -> Any:
    return yaml.safe_load(file.read_text(encoding="utf-8"))


def nodes() -> dict[str, Any]:
    services = written(ROOT / "compose.yaml")["services"]
    return {name: service for name, service in services.items() if "8080" in str(service.get("ports"))}


def test_the_nodes_of_the_composition_can_start_with_the_file_that_they_are_given() -> None:
    for name, service in nodes().items():
        secrets = {key: f"{value}-long-enough" for key, value in service["environment"].items()}
        settings = settings_of(read_tree(CLUSTER), secrets, CLUSTER.name, CLUSTER)
        assert service["command"] == ["--config", "/etc/amberio/config.yaml", "--node", name]
        assert str(settings.node(name).advertise_addr) == f"{name}:8080"
        assert f"./{CLUSTER.relative_to(ROOT)}:/etc/amberio/config.yaml:ro" in service["volumes"]
        assert f"{name}:/disk" in service["volumes"]


@pytest.mark.clients
@pytest.mark.parametrize(
    "file", ["compose.yaml", "examples/deploy/compose/one-node.yaml", "examples/deploy/compose/six-nodes.yaml"]
)
def test_compose_accepts_a_topology_and_the_files_that_it_mounts_are_right(file: str) -> None:
    subprocess.run([from_conda_forge("docker-compose"), "--file", ROOT / file, "config", "-q"], timeout=60, check=True)
    for name, service in written(ROOT / file)["services"].items():
        pairs = (each.split(":")[:2] for each in service.get("volumes", ()) if each.startswith("."))
        mounts = {target: (ROOT / file).parent / source for source, target in pairs}
        assert all(source.exists() for source in mounts.values())
        assert all(port.startswith("127.0.0.1:") for port in service.get("ports", ())), "nothing asks for a key"
        if config := mounts.get("/etc/amberio/config.yaml"):
            assert settings_of(read_tree(config), service["environment"], config.name, config).node(name)


def test_prometheus_asks_every_node() -> None:
    (job,) = written(ROOT / "examples/deploy/compose/prometheus.yaml")["scrape_configs"]
    (targets,) = job["static_configs"]
    assert targets["targets"] == [f"{name}:8080" for name in nodes()]
    assert len(nodes()) == 3
