"""SIGHUP reloads each part independently; a refused file changes nothing."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest
import structlog
import yaml
from structlog.testing import LogCapture

from impl.access.keys_file import KeysFile
from impl.base.errors import ConfigError
from impl.config.settings import Settings
from impl.server.config_file import load
from impl.server.process import Reloads, ServerProcess
from impl.tests.waiting import WAIT_S

NODE = {"node_id": "n1", "bind_addr": "127.0.0.1:8080", "disks": [{"path": "/data/n1"}]}


class Operator:
    """An operator who edits a configuration file and sends SIGHUP."""

    def __init__(self, directory: Path) -> None:
        self.file = directory / "config.yaml"
        self.write()
        self.logged = LogCapture()
        log = structlog.wrap_logger(None, [self.logged], structlog.stdlib.BoundLogger, cache_logger_on_first_use=True)
        self.reloads = Reloads(self.read(), self.read, log)

    def write(self, **sections: object) -> None:
        tree = {"initial_cluster": {"nodes": [NODE]}, "auth": {"cluster_secret": "0123456789abcdef"}, **sections}
        self.file.write_text(yaml.safe_dump(tree))
        self.file.chmod(0o600)

    def read(self) -> Settings:
        return load(self.file, {})

    def reload(self) -> tuple[bool, list[str]]:
        """Reload, and return whether everything was accepted, and what was logged apart from successes."""
        is_accepted = asyncio.run(self.reloads.reload())
        return is_accepted, [str(line) for line in self.logged.entries if line["event"] != "reloaded"]

    def results(self) -> dict[tuple[str, str], float]:
        (family,) = self.reloads.collect()
        return {(sample.labels["part"], sample.labels["result"]): sample.value for sample in family.samples}


@pytest.fixture
def operator(tmp_path: Path) -> Operator:
    return Operator(tmp_path)


def test_a_reload_applies_a_changed_setting(operator: Operator) -> None:
    levels: list[str] = []
    operator.reloads.register("level", lambda settings: settings.logging.level, levels.append, ("logging.level",))
    operator.write(logging={"level": "debug"})
    assert operator.reload() == (True, [])
    assert levels == ["debug"]


def test_settings_that_need_a_restart_are_logged_without_their_values(operator: Operator) -> None:
    operator.reloads.register("level", lambda settings: settings.logging.level, lambda _: None, ("logging.level",))
    ServerProcess({}, operator.reloads, Mock(), Mock(), int, list, Mock(), has_new_disk=lambda _: False)
    operator.write(auth={"cluster_secret": "another long secret"}, logging={"level": "debug"}, limits={"idle_s": 5})
    is_accepted, (line,) = operator.reload()
    assert is_accepted and "'auth.cluster_secret, limits.idle_s'" in line and "another" not in line


def fail(error: Exception) -> Callable[[Settings], None]:
    def load(_: Settings) -> None:
        raise error

    return load


@pytest.mark.parametrize("error", [ConfigError("keys.yaml: is wrong"), OSError("no such disk")])
def test_a_component_that_fails_to_reload_keeps_its_settings_and_the_others_reload(
    operator: Operator, error: Exception
) -> None:
    applied: list[str] = []
    operator.reloads.register("keys", fail(error), lambda _: applied.append("keys"))
    operator.reloads.register("level", lambda settings: settings.logging.level, applied.append)
    is_accepted, (line,) = operator.reload()
    assert not is_accepted and str(error) in line
    assert applied == ["info"]
    assert operator.results()["keys", "refused"] == operator.results()["level", "loaded"] == 1


def test_a_configuration_with_faults_is_refused_as_a_whole_and_files_that_it_names_are_still_read(
    operator: Operator,
) -> None:
    levels: list[str] = []
    operator.reloads.register("level", lambda settings: settings.logging.level, levels.append)
    operator.write(logging={"level": "loud"}, limits={"idle_s": -1})
    is_accepted, lines = operator.reload()
    assert not is_accepted and len(lines) == 2, "each fault has its line"
    assert levels == ["info"]


def test_keys_are_reloaded_while_requests_occupy_all_shared_threads(operator: Operator) -> None:
    async def check() -> None:
        (loop := asyncio.get_running_loop()).set_default_executor(ThreadPoolExecutor(1))
        loop.run_in_executor(None, (over := threading.Event()).wait)
        try:
            await asyncio.wait_for(KeysFile(None).run_pass(operator.file, operator.reloads.reload), WAIT_S)
        finally:
            over.set()

    asyncio.run(check())
    assert operator.results() == {("configuration", "loaded"): 1}
