"""The two shortest ways to start a cluster from a file work: `config.example.yaml`, and the tutorial's three nodes."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import urllib3

from integration.support.cluster import wait_until
from integration.support.packages import ROOT
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.gate


@contextmanager
def started(line: str, directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command line of `amberio` without a secret in its environment, and kill it at the end."""
    environment = {name: value for name, value in os.environ.items() if name != "AMBERIO_SECRET"}
    command = [sys.executable, "-m", "impl.server", *shlex.split(line)[1:]]
    with subprocess.Popen(command, cwd=directory, env=environment) as process:
        try:
            yield process
        finally:
            process.kill()


def healthy_nodes(port: int) -> int:
    """Return the number of nodes that a node considers healthy, or 0 if it does not serve."""
    url = f"http://127.0.0.1:{port}/_/api/v1"
    try:
        if urllib3.request("GET", f"{url}/healthz", retries=False).status != 200:
            return 0
        return sum(node["status"] == "healthy" for node in urllib3.request("GET", f"{url}/nodes").json()["nodes"])
    except urllib3.exceptions.HTTPError:
        return 0


@pytest.mark.deep
def test_the_example_configuration_is_initialised_and_served(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    (tmp_path / "config.yaml").write_text((ROOT / "config.example.yaml").read_text().replace(":8080", f":{port}"))
    with started("amberio server --config config.yaml --init", tmp_path) as process:
        assert process.wait(60) == 0
    with started("amberio server --config config.yaml", tmp_path):
        wait_until(lambda: healthy_nodes(port) == 1, "the node to serve")


def test_two_nodes_join_a_third_on_one_machine_as_the_tutorial_shows(tmp_path: Path) -> None:
    ports = free_ports(3)
    text = (ROOT / "docs/tutorial/server.md").read_text().partition("## Have TLC verify")[0]
    text = re.sub(r":1908(\d)", lambda found: f":{ports[int(found[1])]}", text)
    (tmp_path / "config.yaml").write_text(re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)[0])
    first, *others = re.findall(r"^amberio (?:start|join) .*", text, re.MULTILINE)
    with ExitStack() as nodes:
        nodes.enter_context(started(first, tmp_path))
        wait_until((tmp_path / "cluster.secret").exists, "the first node to write the secret")
        for line in others:
            nodes.enter_context(started(line, tmp_path))
        wait_until(lambda: healthy_nodes(ports[0]) == 3, "all nodes to serve")
