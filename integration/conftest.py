"""Fixtures for all integration tests: clusters that the modules in one process share, and a small disk."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, running


@pytest.fixture(scope="session", autouse=True)
def fork_nodes(is_small: bool) -> None:
    Nodes.forks = is_small


@pytest.fixture(scope="session")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Nodes]]:
    """Provide a function `shared(count, *options)` that returns a cluster which the whole test session shares.

    One cluster is started, on first use, for each combination of node count and command-line options. Tests must use
    buckets of their own, and must not stop or reconfigure a node.
    """
    with ExitStack() as started:

        @cache
        def shared(count: int, *options: str) -> Nodes:
            nodes = Nodes(tmp_path_factory.mktemp("shared"), count, preset=presets.S3, options=options)
            started.enter_context(running(nodes))
            return nodes

        yield shared


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """Mount a 12 MiB file system and yield its directory, or skip the test if mounting is not permitted."""
    directory = tmp_path / "small"
    directory.mkdir()
    mounted = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=12m", "none", str(directory)], capture_output=True)
    if mounted.returncode != 0:
        pytest.skip(f"a small disk needs the right to mount: {mounted.stderr.decode().strip()}")
    yield directory
    subprocess.run(["umount", "-l", str(directory)], check=True)
