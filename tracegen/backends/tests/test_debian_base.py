"""Making the base image installs no package on the host, unless the user allows that."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tracegen.backends.docker.images import FILES


@pytest.mark.parametrize("variables", [{}, {"AMBERIO_INSTALL": "no"}, {"AMBERIO_INSTALL": "yes"}])
def test_a_missing_package_is_installed_only_with_permission(tmp_path: Path, variables: dict[str, str]) -> None:
    for name in ("bash", "mktemp", "rm", "tail"):
        (tmp_path / name).symlink_to(str(shutil.which(name)))
    for name, script in {"docker": "exit 1", "id": "echo 0", "apt-get": ": > apt-was-run; exit 1"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    command, environment = ["bash", str(FILES / "debian-base.sh"), "base"], variables | {"PATH": str(tmp_path)}
    ended = subprocess.run(command, env=environment, cwd=tmp_path, capture_output=True, text=True)
    is_allowed = "yes" in variables.values()
    assert (tmp_path / "apt-was-run").exists() == is_allowed
    assert is_allowed or "apt-get install mmdebstrap" in ended.stdout
