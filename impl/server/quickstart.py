"""`quickstart`: a trial server from nothing. Writes a configuration and keys once, then explains how to use them.

The result is an ordinary configuration, which can be edited and run with `start --conf`. Existing files are never
overwritten, so the keys stay the same.
"""

import contextlib
import errno
import json
import os
import secrets
import shlex
import socket
import string
import sysconfig
from pathlib import Path
from typing import Final

import msgspec

from impl.access.credentials import Credential
from impl.access.credentials import load as load_keys
from impl.api.console.api import PREFIX as CONSOLE
from impl.config.file import load
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.errors import ConfigError
from impl.server.program import PROGRAM

HOST: Final = "127.0.0.1"
PORT: Final = 8080
PORT_MAX: Final = 65535
PORTS_TRIED: Final = 100
CONFIGURATION: Final = """\
# Made by quickstart, and yours to edit. To run one of its nodes:
#   {program} start --conf {file} --node n1
initial_cluster:
  nodes:
{nodes}
auth: {{cluster_secret: {secret}}}
s3: {{credentials_file: {keys}}}
logging: {{level: warning}}
trace: {{enabled: {trace}, directory: {traces}}}
"""
KEYS: Final = """\
# Made by quickstart. A key is added or taken away here, while the server runs, too.
keys:
  - {{access_key_id: {key_id}, secret: {secret}, token: {token}, name: root, root: true}}
"""


class Wanted(msgspec.Struct, frozen=True):
    """Options from the command line; None means the existing value, or the default."""

    nodes: int | None = None
    host: str | None = None
    port: int | None = None
    trace: bool | None = None


class Place(msgspec.Struct, frozen=True):
    """A directory with everything that a server needs to start."""

    directory: Path
    configuration: Path
    settings: Settings


def prepare(directory: Path, wanted: Wanted) -> Place:
    """Write the configuration and keys unless they exist. Raises ConfigError if existing ones contradict `wanted`."""
    directory = directory.absolute()
    file = directory / "config.yaml"
    if not file.exists():
        try:
            directory.mkdir(parents=True, exist_ok=True)
            _write_keys(directory / "keys.yaml")
            _write_once(file, _configuration(directory, file, wanted))
        except OSError as error:
            raise ConfigError(f"{directory}: cannot be used: {error.strerror}; give another directory") from None
    settings = load(file, os.environ)
    _compare(file, settings, wanted)
    return Place(directory, file, settings)


def greeting(place: Place) -> str:
    """The introduction for a first-time user. Its indented lines can be pasted into a shell."""
    urls = [f"http://{_dialled(node.bind_addr)}" for node in place.settings.nodes]
    others = f" (also {', '.join(urls[1:])})" if urls[1:] else ""
    lines = [
        f"Amberio serves S3 at {urls[0]}{others}",
        *([f"Its console is at {urls[0]}{CONSOLE}"] if place.settings.console.enabled else []),
        f"Data, keys and configuration are in {place.directory}. Ctrl-C ends it, the same command starts it again.",
    ]
    if (credential := _root_key(place.settings)) is None:
        return "\n".join(lines)
    key_id, secret = credential.identity.access_key_id, credential.secret
    keys = f"AWS_ACCESS_KEY_ID={key_id} AWS_SECRET_ACCESS_KEY={secret}"
    aws = f"{keys} aws --region {place.settings.s3.region} --endpoint-url {urls[0]}"
    lines += [
        "",
        f"access key  {key_id}",
        f"secret key  {secret}",
        "",
        "Make a bucket with the AWS CLI, and see it:",
        "",
        f"  {aws} s3 mb s3://photos",
        f"  {aws} s3 ls",
        "",
        "Set up a shell for the manual's examples with aws and amberio:",
        "",
        f"  export {keys} AWS_DEFAULT_REGION={place.settings.s3.region} AWS_ENDPOINT_URL={urls[0]}",
        f'  export ENDPOINT={urls[0]} PATH="$PATH":{shlex.quote(sysconfig.get_path("scripts"))}',
    ]
    if credential.token:
        curl = f"curl -H 'Authorization: Bearer {credential.token}'"
        url = f"{urls[0]}/_/api/v1/blobs/notes/hello"
        lines += ["", "Write and read with nothing but curl:", "", f"  {curl} -X PUT -d hello {url}", f"  {curl} {url}"]
    return "\n".join([*lines, ""])


def _configuration(directory: Path, file: Path, wanted: Wanted) -> str:
    host, count = wanted.host or HOST, wanted.nodes or 1
    ports = _ports(host, count, wanted.port)
    nodes = "\n".join(
        f'    - {{node_id: n{number}, bind_addr: "{Address(host, port)}", '
        f'advertise_addr: "{_dialled(Address(host, port))}", '
        f"disks: [{{path: {_quoted(directory / f'n{number}')}}}]}}"
        for number, port in enumerate(ports, start=1)
    )
    secret = json.dumps(secrets.token_hex(20))
    return CONFIGURATION.format(
        program=PROGRAM,
        file=file,
        nodes=nodes,
        secret=secret,
        keys=_quoted(directory / "keys.yaml"),
        trace=json.dumps(bool(wanted.trace)),
        traces=_quoted(directory / "traces"),
    )


def _quoted(path: Path) -> str:
    """Quote a path for YAML, which accepts JSON strings."""
    return json.dumps(str(path), ensure_ascii=False)


def _write_keys(file: Path) -> None:
    letters = string.ascii_uppercase + string.digits
    key_id = "AMBER" + "".join(secrets.choice(letters) for _ in range(15))
    # quoted, as hex digits alone can be a number in YAML
    secret, token = (json.dumps(secrets.token_hex(20)) for _ in range(2))
    with contextlib.suppress(FileExistsError):  # left by a start that was killed before it wrote the configuration
        _write_once(file, KEYS.format(key_id=key_id, secret=secret, token=token))


def _write_once(file: Path, text: str) -> None:
    """Write a new file atomically, readable only by its owner."""
    temporary = file.with_name(f"{file.name}.{secrets.token_hex(4)}.tmp")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "w", encoding="utf-8") as opened:
            opened.write(text)
            opened.flush()
            os.fsync(descriptor)
        os.link(temporary, file)
    finally:
        temporary.unlink()


def _ports(host: str, count: int, first: int | None) -> list[int]:
    """Free ports in a row: from the one that was asked for, else from the usual one or the next that will do."""
    for start in range(PORT, PORT + PORTS_TRIED) if first is None else (first,):
        ports = list(range(start, start + count))
        if start < 1 or ports[-1] > PORT_MAX:
            raise ConfigError(f"--port is {start}: use 1 to {PORT_MAX + 1 - count}")
        if all(_is_free(host, port) for port in ports):
            return ports
    if first is None:
        raise ConfigError(f"no {count} ports in a row are free from {PORT} on; choose the first one with --port")
    span = f"{first} is" if count == 1 else f"one of {first} to {first + count - 1} is"
    raise ConfigError(f"--port is {first}: {span} in use; use another port, or leave the option out")


def _is_free(host: str, port: int) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as opened:
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            opened.bind((host, port))
        except OSError as error:
            if error.errno in (errno.EADDRINUSE, errno.EACCES):
                return False
            raise ConfigError(f"--host is {host}: {error.strerror}; use an address of this machine") from None
    return True


def _compare(file: Path, settings: Settings, wanted: Wanted) -> None:
    """Options only apply to the first start; raises ConfigError for one that would be ignored now."""
    first = settings.nodes[0].bind_addr
    for option, given, there in (
        ("nodes", wanted.nodes, len(settings.nodes)),
        ("host", wanted.host, first.host),
        ("port", wanted.port, first.port),
        ("trace", wanted.trace, settings.trace.enabled),
    ):
        if given is not None and given != there:
            raise ConfigError(
                f"--{option} is {given}, but {file} says {there}; leave the option out, or use another directory"
            )


def _dialled(address: Address) -> Address:
    """The address at which local clients reach a listener."""
    return Address(HOST, address.port) if address.host in ("0.0.0.0", "::", "") else address


def _root_key(settings: Settings) -> Credential | None:
    if settings.s3.credentials_file is None:
        return None
    keys = load_keys(settings.s3.credentials_file)
    root = next((identity for identity in keys.identities() if identity.root), None)
    return None if root is None else keys.find(root.access_key_id)
