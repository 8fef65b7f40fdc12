"""The errors for an engine that cannot be used, and the clean-up at one that can."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from tracegen.backends.docker.engine import RunLabel, connect, left_by, remove, runs_there
from tracegen.backends.docker.images import machine_image
from tracegen.backends.docker.network import make_network
from tracegen.backends.tests.engine import need_docker
from tracegen.cli.main import app

pytestmark = pytest.mark.containers

DEAD = "999999999:1"


def invoke(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(app, list(arguments))
    return result.exit_code, result.output


def test_a_missing_docker_engine_is_reported_in_one_line_with_a_remedy(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/no.sock")
    code, text = invoke("run", "quiet", "--backend", "docker", "--out", str(tmp_path / "run"))
    assert code == 2
    assert text.startswith("tracegen: no Docker engine answers (")
    assert text.rstrip().endswith("start it, as root: dockerd, or use --backend process")
    assert len(text.splitlines()) == 1


def leave_something(harness: str) -> RunLabel:
    """Leave a network, a volume and a container, as a run of this harness would."""
    need_docker()
    mark = RunLabel(harness=harness)
    client = connect()
    make_network(client, mark)
    client.api.create_volume(mark.name("disk"), labels=mark.labels)
    client.api.create_container(machine_image(client, lambda _: None), name=mark.name("n1"), labels=mark.labels)
    return mark


def test_clean_removes_what_dead_harnesses_left_and_nothing_of_living_ones() -> None:
    dead, alive = leave_something(DEAD), leave_something(RunLabel().harness)
    client = connect()
    try:
        assert runs_there(client).items() >= {(dead.run, False), (alive.run, True)}
        code, text = invoke("clean")
        assert code == 0
        assert f"run {dead.run}: removed 1 containers, 1 networks, 1 volumes" in text
        assert f"run {alive.run} is under way: left alone" in text
        assert (left_by(client, dead.run).count, left_by(client, alive.run).count) == (0, 3)
    finally:
        for mark in (dead, alive):
            remove(client, mark.run)
    assert left_by(client, alive.run).count == 0
