"""The command `amberio join`, with which a node fetches its configuration from a running node (a seed).

The node saves a copy, so that it can start later even if no seed is running.
"""

import os
import ssl
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote

import msgspec

from impl.base.environment import RealClock
from impl.base.errors import ConfigError, PeerError
from impl.cli.http import call_internal_api
from impl.cli.program import warn
from impl.cluster.registry.agreement import agree
from impl.cluster.registry.file import EveryDisk
from impl.cluster.secret import Secret
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.config.source import Errors
from impl.config.tls import PeerTlsSettings, peer_context
from impl.server import local_secret
from impl.server.config_file import settings_of
from impl.server.configuration import SECRET_VARIABLE, NodeConfig, SharedConfig, check_files, wanted_cluster, with_data
from impl.storage.layout import JOINED
from impl.storage.multidisk.discovery import with_disks_in_use

SCHEME: Final = "cluster://"
RETRY_S: Final = 0.5


class SeedRegistry:
    """A read-only registry that holds the cluster record which was fetched from a running node."""

    def __init__(self, name: str, record: bytes) -> None:
        self.name = name
        self._record = record

    def create(self, record: bytes) -> tuple[bytes, bool]:
        """Return the fetched record and False, meaning that a record already existed. The argument is ignored."""
        return self._record, False


class Joined(msgspec.Struct, frozen=True):
    """The settings of a joining node, and the fetched configuration from which they were read.

    `source` names the configuration in error messages. `notice` is a warning for the log if a saved copy had to be
    used, and is otherwise empty.
    """

    settings: Settings
    shared: SharedConfig
    source: str
    notice: str = ""


def from_cluster(
    url: str,
    node_id: str,
    disks: Sequence[str],
    *,
    secret_file: Path | None,
    peer_tls: PeerTlsSettings | None,
    wait_s: float,
) -> NodeConfig:
    """Fetch a node's configuration from a running cluster, validate it, and record the cluster on the node's disks.

    Args:
        url: The nodes to ask, as in `cluster://host1:8080,host2:8080`.
        disks: The directories given with `--data`. If there are any, they replace the configured disks, and a copy of
            the configuration is saved in them.
        secret_file: The file with the cluster secret, or None to look for it as `secret_of` does.
        wait_s: How long to retry while no node responds.

    Raises:
        PeerError: No node responded, and there is no saved copy.
        ConfigError: An argument or the fetched configuration is invalid.
    """
    secret = secret_of(os.environ, secret_file)
    tls = peer_context(peer_tls, is_server=False) if peer_tls else None
    joined = join(url, node_id, disks, secret=secret, environment=os.environ, wait_s=wait_s, tls=tls)
    settings = joined.settings
    check_files(settings, Errors(joined.source))
    me = with_disks_in_use(settings.node(node_id))
    seed = SeedRegistry(url, joined.shared.record)
    agreed = agree(EveryDisk([disk.path for disk in me.disks]), seed, wanted_cluster(settings))
    for disk in me.disks if disks else ():
        keep(joined, disk.path)
    if joined.notice:
        agreed = msgspec.structs.replace(agreed, notice=joined.notice)
    return NodeConfig(settings, me, agreed, joined.shared)


def join(
    url: str,
    node_id: str,
    directories: Sequence[str],
    *,
    secret: str,
    environment: Mapping[str, str],
    wait_s: float,
    tls: ssl.SSLContext | None = None,
) -> Joined:
    """Fetch the configuration from one of the nodes in `url`, and return the joining node's settings.

    If no node responds, the copy from the previous start is used at once. Without such a copy, the nodes are retried
    for up to `wait_s` seconds.

    Args:
        directories: The data directories, which replace the configured disks and are searched for a saved copy. May be
            empty.
        tls: The context for connecting to the nodes, or None for plain HTTP.

    Raises:
        PeerError: No node responded, and there is no saved copy.
        ConfigError: The URL or the configuration is invalid.
    """
    seeds = seeds_of(url)
    source, notice = f"the configuration of {url}", ""
    copy = next((Path(at, JOINED) for at in directories if os.access(Path(at, JOINED), os.R_OK)), None)
    known = {**environment, SECRET_VARIABLE: secret}
    try:
        wait_s = 0.0 if copy is not None else wait_s
        shared = _fetch(seeds, node_id, Secret(secret), tls, wait_s)
    except PeerError as error:
        if copy is None:
            raise
        shared = _read(copy)
        source, notice = str(copy), f"{error}. This node starts with the configuration it received last time, {copy}"
    settings = settings_of(shared.configuration, known, source)
    if directories:
        changed = with_data(shared.configuration, settings.node(node_id), directories)
        settings = settings_of(changed, known, source)
    return Joined(settings, shared, source, notice)


def keep(joined: Joined, directory: Path) -> None:
    """Save the fetched configuration, which contains no secrets, for a later start at which no node responds.

    Raises:
        ConfigError: The file cannot be written.
    """
    temporary, copy = directory / f"{JOINED}.tmp", directory / JOINED
    try:
        with temporary.open("wb") as file:
            file.write(msgspec.json.encode(joined.shared))
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(copy)
    except OSError as error:
        raise ConfigError(f"{copy}: cannot be written: {error.strerror}; check --data") from None


def seeds_of(url: str) -> list[Address]:
    """Return the addresses in a URL such as `cluster://a:8080,b:8080`. Raises ConfigError if the URL is malformed."""
    seeds = []
    for text in url.removeprefix(SCHEME).rstrip("/").split(","):
        if not url.startswith(SCHEME) or (seed := Address.parse(text)) is None:
            raise ConfigError(
                f"{url} is not the address of a node; use {SCHEME}host:port, such as {SCHEME}127.0.0.1:8080"
            )
        seeds.append(seed)
    return seeds


def secret_of(environment: Mapping[str, str], file: Path | None) -> str:
    """Return the cluster secret from `file`, or else AMBERIO_SECRET, or else `cluster.secret` in the working directory.

    Raises:
        ConfigError: The secret is missing or empty, or the file is unreadable or is readable by other users.
    """
    if file is not None:
        if not os.access(file, os.F_OK):  # not quoted, as it may be the secret itself
            raise ConfigError("--secret-file names no file; give the path of a file that contains the secret")
        return local_secret.read_secret(file, f"--secret-file {file}")
    if secret := environment.get(SECRET_VARIABLE):
        return secret
    if (local := Path(local_secret.NAME)).exists():
        return local_secret.read_secret(local, local.name)
    raise ConfigError(
        f"the environment has no {SECRET_VARIABLE}, the cluster's secret; export it, or give --secret-file"
    )


def _fetch(
    seeds: Sequence[Address], node_id: str, secret: Secret, tls: ssl.SSLContext | None, wait_s: float
) -> SharedConfig:
    target = f"/internal/v1/cluster?node={quote(node_id, safe='')}"
    clock = RealClock()
    end_s = clock.monotonic_s() + wait_s
    is_reported = False
    while True:
        silent = []
        for seed in seeds:
            try:
                return msgspec.json.decode(call_internal_api(seed, "GET", target, secret, tls), type=SharedConfig)
            except PeerError as error:
                silent.append(str(error))
            except msgspec.DecodeError as error:
                raise ConfigError(f"{seed} sent an invalid response: {error}; check its version") from None
        left_s = end_s - clock.monotonic_s()
        if left_s <= 0:
            raise PeerError(f"no node of the cluster answers: {'; '.join(silent)}; check that one runs there")
        if not is_reported:
            warn(f"{'; '.join(silent)}; retrying for {left_s:.0f} s")
            is_reported = True
        time.sleep(min(RETRY_S, left_s))


def _read(copy: Path) -> SharedConfig:
    try:
        return msgspec.json.decode(copy.read_bytes(), type=SharedConfig)
    except (OSError, msgspec.DecodeError) as error:
        raise ConfigError(f"{copy}: cannot be read: {error}; start again when a node of the cluster runs") from None
