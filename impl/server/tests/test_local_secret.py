"""A cluster on one machine needs no section `auth`: its secret is in a file beside the configuration."""

import json
import stat
from pathlib import Path

import pytest

from impl.base.errors import ConfigError
from impl.server.config_file import load
from impl.server.configuration import SECRET_VARIABLE, from_file
from impl.server.joining import secret_of
from impl.server.local_secret import NAME


def configured(directory: Path, second_host: str = "127.0.0.1") -> Path:
    nodes = [
        {"node_id": f"n{number}", "bind_addr": f"{host}:808{number}", "disks": [{"path": f"disk{number}"}]}
        for number, host in enumerate(("127.0.0.1", second_host), 1)
    ]
    directory.mkdir(exist_ok=True)
    (config := directory / "config.yaml").write_text(json.dumps({"initial_cluster": {"nodes": nodes}}))
    return config


def test_all_commands_find_the_private_secret_of_the_first_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = configured(tmp_path)
    first = from_file(config, "n1")
    secret = first.settings.auth.cluster_secret
    monkeypatch.chdir(tmp_path)
    assert from_file(config, "n2").settings.auth == load(config, {}).auth == first.settings.auth
    assert secret_of({}, None) == secret
    assert secret_of({SECRET_VARIABLE: "from-the-environment"}, None) == "from-the-environment"
    assert stat.S_IMODE((tmp_path / NAME).stat().st_mode) == 0o600
    assert secret not in str(first.shared)


def test_each_cluster_gets_another_secret(tmp_path: Path) -> None:
    one, other = (from_file(configured(tmp_path / name), "n1").settings.auth for name in "ab")
    assert one != other


def test_no_secret_is_made_for_nodes_on_several_machines(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="auth is missing"):
        from_file(configured(tmp_path, "192.0.2.1"), "n1")
    assert not (tmp_path / NAME).exists()


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_a_lost_secret_is_not_replaced(tmp_path: Path, node: str) -> None:
    from_file(config := configured(tmp_path), "n1")
    (tmp_path / NAME).unlink()
    with pytest.raises(ConfigError, match="put that file back"):
        from_file(config, node)
    assert not (tmp_path / NAME).exists()


def test_a_secret_that_others_can_read_is_refused(tmp_path: Path) -> None:
    from_file(config := configured(tmp_path), "n1")
    (tmp_path / NAME).chmod(0o644)
    with pytest.raises(ConfigError, match="others can read it"):
        from_file(config, "n1")
