"""Compose starts every Compose file of the repository, and what it starts works.

No image can be pulled everywhere that tests run. So Compose gets a copy of the file in which Debian's Prometheus and
PyPI's moto stand in for their images, Grafana is left out, and the published ports are free ones.
"""

import json
import os
import random
import secrets
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import urllib3
import yaml

from impl.config.settings import Settings
from impl.server.config_file import read_tree, settings_of
from integration.deploy.containers import need_image
from integration.support.cluster import BLOBS, wait_until
from integration.support.packages import ROOT, from_conda_forge, need
from tracegen.amberio.tests.images import need_engine
from tracegen.backends.spawning import free_ports

CONFIG = "/etc/amberio/config.yaml"
TIMEOUT_S = 300.0


def written(file: Path) -> Any:
    return yaml.safe_load(file.read_text(encoding="utf-8"))


FILES = sorted(
    str(file.relative_to(ROOT))
    for pattern in ("*.y*ml", "examples/**/*.y*ml")
    for file in ROOT.glob(pattern)
    if "\nservices:" in file.read_text(encoding="utf-8")
)


def mounts(file: str, service: Any) -> dict[str, Path]:
    """Return the repository files that a service mounts, keyed by their paths in the container."""
    pairs = (each.split(":")[:2] for each in service.get("volumes", ()) if each.startswith("."))
    return {target: (ROOT / file).parent / source for source, target in pairs}


def nodes_of(file: str) -> dict[str, Settings]:
    found = {}
    for name, service in written(ROOT / file)["services"].items():
        if config := mounts(file, service).get(CONFIG):
            found[name] = settings_of(read_tree(config), service["environment"], config.name, config)
    return found


def exported_secrets(directory: Path) -> dict[str, str]:
    """Return the variables that secrets.sh exports to a shell in this directory."""
    script = f". {shlex.quote(str(ROOT))}/examples/deploy/compose/secrets.sh && env"
    lines = subprocess.check_output(["sh", "-c", script], cwd=directory, env={"PATH": os.environ["PATH"]}, text=True)
    return dict(line.split("=", 1) for line in lines.splitlines() if line.startswith(("AMBERIO_", "ARCHIVE_")))


def with_stand_in(service: Any) -> Any:
    """Return the service with a local substitute for its image and entry point, or None for Grafana."""
    match service["image"].partition(":")[0]:
        case "amberio":
            return service | {"image": need_image()}
        case "motoserver/moto":
            environment = service["environment"] | {"PYTHONPATH": "/opt/rig/packages:/opt/amberio/packages"}
            entrypoint = ["python3", "-m", "moto.server", "-H", "0.0.0.0"]
            return service | {"image": need_engine().rig, "entrypoint": entrypoint, "environment": environment}
        case "prom/prometheus":
            need("/usr/bin/prometheus=prometheus")
            return service | {
                "image": need_engine().rig,
                "volumes": [*service["volumes"], "/usr/bin/prometheus:/usr/bin/prometheus:ro"],
                "entrypoint": ["prometheus", "--config.file=/etc/prometheus/prometheus.yml"],
            }
        case "grafana/grafana":
            return None
    raise AssertionError(f"{service['image']} needs a stand-in")


class Project:
    """A Compose project with a unique name. `urls` maps each service to the URL of its published port."""

    def __init__(self, file: str, scratch: Path) -> None:
        tree, self.urls = written(ROOT / file), {}
        self._secrets = exported_secrets(scratch)
        tree["services"] = {name: own for name, each in tree["services"].items() if (own := with_stand_in(each))}
        for name, service in tree["services"].items():
            if "ports" in service:
                (published,), (port,) = service["ports"], free_ports(1)
                host, _, inner = published.split(":")
                service["ports"], self.urls[name] = [f"{host}:{port}:{inner}"], f"http://{host}:{port}"
        (scratch / "compose.yaml").write_text(json.dumps(tree))
        self._command = [
            from_conda_forge("docker-compose"),
            *("--file", scratch / "compose.yaml", "--project-directory", (ROOT / file).parent),
            *("--project-name", f"amberio-test-{secrets.token_hex(4)}"),
        ]

    def compose(self, *arguments: str) -> str:
        environment = os.environ | self._secrets | {"COMPOSE_HTTP_TIMEOUT": f"{TIMEOUT_S:.0f}"}
        done = subprocess.run(
            [*self._command, *arguments], capture_output=True, text=True, env=environment, timeout=2 * TIMEOUT_S
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def ask(self, service: str, method: str, target: str, body: bytes | None = None) -> bytes | None:
        """Send a request to a service, and return the response's body, or None if the request fails."""
        url, headers = self.urls[service] + target, {"authorization": f"Bearer {self._secrets['AMBERIO_ROOT_TOKEN']}"}
        try:
            reply = urllib3.request(method, url, body=body, headers=headers, retries=False, timeout=60)
        except urllib3.exceptions.HTTPError:
            return None
        return reply.data if reply.status < 300 else None

    def until(self, service: str, method: str, target: str, body: bytes | None = None) -> bytes:
        """Repeat a request to a service until it succeeds, and return the response's body."""
        responses: list[bytes | None] = []

        def succeeds() -> bool:
            responses.append(self.ask(service, method, target, body))
            return responses[-1] is not None

        wait_until(succeeds, f"{service} refuses {method} {target}", timeout_s=TIMEOUT_S, every_s=0.5)
        return responses[-1] or b""


@contextmanager
def started(file: str, scratch: Path) -> Iterator[Project]:
    project = Project(file, scratch)
    try:
        project.compose("up", "--detach")
        yield project
    finally:
        print(project.compose("logs", "--tail=30"))  # pytest shows it after a failure
        project.compose("down", "--volumes", "--timeout=0")


@pytest.mark.parametrize("file", FILES)
def test_the_files_that_a_composition_mounts_are_right(file: str) -> None:
    assert nodes_of(file)
    for name, service in written(ROOT / file)["services"].items():
        assert all(source.exists() for source in mounts(file, service).values())
        if settings := nodes_of(file).get(name):
            assert str(settings.node(name).advertise_addr) == f"{name}:8080"
            stop_s = settings.limits.lame_duck_s + settings.limits.drain_s
            assert float(service["stop_grace_period"].removesuffix("s")) > stop_s


@pytest.mark.containers
@pytest.mark.parametrize(
    "file", [pytest.param(file, marks=pytest.mark.deep if len(nodes_of(file)) > 1 else ()) for file in FILES]
)
def test_a_composition_serves_and_keeps_its_data(file: str, tmp_path: Path) -> None:
    settings = nodes_of(file)
    nodes, bodies = list(settings), {f"{BLOBS}/docs/{size}": random.randbytes(size) for size in (100, 1_000_000)}
    replication = settings[nodes[0]].replication
    spare = nodes[: replication.factor - replication.min_write_replicas]

    def assert_kept() -> None:
        assert all(project.until(nodes[-1], "GET", target) == body for target, body in bodies.items())

    with started(file, tmp_path) as project:
        for node in nodes:
            project.until(node, "GET", "/_ready")
            assert urllib3.request("PUT", f"{project.urls[node]}/open", timeout=60).status == 403
        for target, body in bodies.items():
            project.until(nodes[0], "PUT", target, body)
        assert_kept()
        if "prometheus" in project.urls:
            assert_monitored(project, nodes)
        if settings[nodes[0]].archive.s3:
            assert_at_origin(project, nodes)
        project.compose("kill", *spare or nodes)
        if spare:
            assert_kept()
        project.compose("down")
        project.compose("up", "--detach")
        assert_kept()
        project.until(nodes[0], "PUT", f"{BLOBS}/docs/later", b"body")
        if settings[nodes[0]].archive.s3:
            assert_at_origin(project, nodes)


def assert_monitored(project: Project, nodes: list[str]) -> None:
    def api(path: str) -> Any:
        return json.loads(project.until("prometheus", "GET", f"/api/v1/{path}"))["data"]

    def scraped() -> set[str]:
        return {each["metric"]["instance"] for each in api("query?query=amberio_slots_without_quorum")["result"]}

    wait_until(lambda: scraped() == {f"{node}:8080" for node in nodes}, timeout_s=TIMEOUT_S, every_s=1)
    (expected,) = written(ROOT / "examples/deploy/monitoring/alerts.yaml")["groups"]
    (loaded,) = api("rules")["groups"]
    assert [rule["name"] for rule in loaded["rules"]] == [rule["alert"] for rule in expected["rules"]]


def assert_at_origin(project: Project, nodes: list[str]) -> None:
    def is_idle(node: str) -> bool:
        lines = project.until(node, "GET", "/_metrics").decode().splitlines()
        return {"amberio_unshipped 0.0", "amberio_shipping_up 1.0"} <= set(lines)

    wait_until(lambda: all(map(is_idle, nodes)), "the origin lags", timeout_s=TIMEOUT_S, every_s=1)
