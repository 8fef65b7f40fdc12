"""The file `cluster.secret`, which holds the secret of a cluster whose configuration has no section `auth`.

The file is beside the configuration. The first start creates it if all nodes are on this machine, so that a trial needs
no secret of its own and still has none that can be guessed. Nodes on other machines would each make a different one.
"""

import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from impl.base.errors import ConfigError
from impl.base.text import read_text
from impl.cluster.registry.file import DirectoryFile, create_once
from impl.config.apis import is_loopback
from impl.config.settings import Settings
from impl.host.private_files import exposed_mode

NAME: Final = "cluster.secret"


def read_secret(file: Path, name: str) -> str:
    """Return the cluster secret in a file, which error messages call `name`.

    Raises:
        ConfigError: The file is unreadable or empty, or other users can read it.
    """
    try:
        mode = exposed_mode(file)
        text = read_text(file, name).strip()
    except OSError as error:
        raise ConfigError(f"{name}: cannot be read: {error}") from None
    if mode:
        raise ConfigError(f"{name}: others can read it (mode {mode}); chmod 600 it")
    if not text:
        raise ConfigError(f"{name}: it is empty; write the cluster's secret into it")
    return text


def with_secret(tree: Mapping[str, object], config: Path) -> Mapping[str, object]:
    """Return a parsed configuration, with the secret from beside its file `config` if it has no section `auth`.

    Raises:
        ConfigError: The secret's file exists, but cannot be used.
    """
    if "auth" in tree or not (file := config.with_name(NAME)).exists():
        return tree
    return {**tree, "auth": {"cluster_secret": read_secret(file, str(file))}}


def create_if_new(settings: Settings, config: Path) -> None:
    """Write a random secret beside the file `config`, unless there is one or a node is on another machine.

    Raises:
        ConfigError: The file cannot be written. Or it is missing although a node has data, which the former secret may
            have encrypted.
    """
    file = config.with_name(NAME)
    if file.exists() or not all(is_loopback(node.peer_addr.host) for node in settings.nodes):
        return
    used = [disk.path for node in settings.nodes for disk in node.disks if DirectoryFile(disk.path).read()]
    if file.exists():  # another node is starting too, and has written the secret before its disks
        return
    if used:
        raise ConfigError(
            f"{config.name}: auth is missing, and so is {file}, but {used[0]} belongs to a cluster that has a secret; "
            "put that file back, or give the secret as auth.cluster_secret"
        )
    try:
        create_once(file, f"{secrets.token_hex(32)}\n".encode())
    except OSError as error:
        raise ConfigError(f"{file}: cannot be written: {error.strerror}; give auth.cluster_secret instead") from None
