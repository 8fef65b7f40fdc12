"""No slip in a file with secrets makes an error quote a secret.

integration/access/test_secrets.py covers a running node and the commands.
"""

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from impl.access import credentials
from impl.base.errors import ConfigError
from impl.config.tests.secret_markers import MARKER, has_marker, secret_keys, with_marker
from impl.server.config_file import load

NODES = 'initial_cluster: {nodes: [{node_id: n1, bind_addr: "127.0.0.1:1", disks: [{path: disk}]}]}\n'
NEIGHBOURS: dict[str, dict[str, Any]] = {
    "encryption.keys[].secret": {"encryption": {"keys": [{"name": "default"}]}},
    "encryption.vault.token": {"encryption": {"vault": {"address": "https://vault.example"}}},
    "archive.s3.credentials.secret_access_key": {"archive": {"s3": {"endpoint": "http://origin.example"}}},
    "registry.redis.password": {"registry": {"backend": "redis", "redis": {"url": "redis://redis.example"}}},
}
"""Ordinary settings to put on the line before a secret, which a slip can join to them."""
EDITS = (
    (": ", ":"), (": ", " "), (": ", "="), (": ", ": - "), (": ", ": [ "), (": ", ": { "), (": ", ": *"), (": ", ": !"),
    (": ", ": &"), (": ", ': "'), (": ", ": !!int "), (": ", ", "), (": ", ":\n"), ("- ", "  "), (", ", " "),
    ("{", ""), ("{", "[{"), ("[", ""), (",", "\n"),
)  # fmt: skip


def slips(text: str) -> Iterator[str]:
    """Yield the text with each kind of slip at each place where it fits."""
    for old, new in EDITS:
        for found in re.finditer(re.escape(old), text):
            yield text[: found.start()] + new + text[found.end() :]
    for found in re.finditer(r"(\w+): ([^\s,{}\[\]]+|'[^']*')", text):
        key, value = found.groups()
        for form in (value, f"{value}: {key}", f"{key}: [{value}]", f"{key}: {{{value}: x}}", f"    {key} {value}"):
            yield text[: found.start()] + form + text[found.end() :]
    lines = text.splitlines()
    for at, line in enumerate(lines):
        dashed = re.sub(r"^ *", r"\g<0>- ", line)
        for changed in ([], [line, line], [f"  {line}"], [f"\t{line}"], [line[2:]], [line.lstrip()], [dashed]):
            yield "\n".join([*lines[:at], *changed, *lines[at + 1 :]])
    yield text.replace("[", "").replace("]", "")


def errors_of(read: Callable[[Path], object], file: Path, texts: Iterator[str]) -> Iterator[tuple[str, str]]:
    for text in texts:
        file.write_text(text)
        try:
            read(file)
        except ConfigError as error:
            yield text, str(error)


def assert_no_leak(errors: Iterator[tuple[str, str]]) -> None:
    found = list(errors)
    leaks = [f"{text}\n{line}" for text, error in found for line in error.splitlines() if has_marker(line)]
    assert found and not leaks, leaks[0]


def styles(tree: object) -> list[str]:
    return [yaml.safe_dump(tree, default_flow_style=is_flow, width=999, sort_keys=False) for is_flow in (False, None)]


@pytest.mark.deep
@pytest.mark.parametrize("key", list(secret_keys()))
def test_no_slip_near_a_secret_of_the_configuration_shows_it(key: str, tmp_path: Path) -> None:
    tree = with_marker(yaml.safe_load(yaml.safe_dump(NEIGHBOURS.get(key, {}))), key, "https://host.example")
    block, flow = styles(tree)
    texts = (NODES + slip for text in (block, flow, block.replace(MARKER, "${SECRET}")) for slip in slips(text))
    assert_no_leak(errors_of(lambda file: load(file, {"SECRET": MARKER}), tmp_path / "config.yaml", texts))


def test_no_slip_in_the_keys_file_shows_a_secret(tmp_path: Path) -> None:
    key = {"access_key_id": "AKIAONE", "secret": MARKER, "name": "one", "token": MARKER}
    texts = (slip for text in styles({"keys": [key]}) for slip in slips(text))
    assert_no_leak(errors_of(credentials.load, tmp_path / "keys.yaml", texts))


@pytest.mark.parametrize(
    "section",
    [
        "archive: {archive_type: s3, s3: {bucket: b, endpoint: 'https://user:@@host'}}",
        "archive: {archive_type: s3, s3: {bucket: b, endpoint: 'http://host/?token=@'}}",
        'archive: {s3: {credentials: {access_key_id: a, secret_access_key: b, session_token: "@\\n"}}}',
        "encryption: {vault: {address: 'https://user:@@host', token: t}}",
        "registry: {backend: redis, redis: {url: 'user:@@host'}}",
        "log: {url: 'redis://user:@/1@host'}",
        's3: {credentials_file: "keys:\\n- secret: @"}',
        'storage: {path: "${SECRET}", engine: "${SECRET}"}',
    ],
)
def test_a_secret_in_the_wrong_setting_is_refused_without_being_shown(section: str, tmp_path: Path) -> None:
    text = NODES + "auth: {cluster_secret: long-enough-for-a-secret}\n" + section.replace("@", MARKER, 1)
    (file := tmp_path / "config.yaml").touch(0o600)
    assert_no_leak(errors_of(lambda file: load(file, {"SECRET": MARKER}), file, iter([text])))


def test_a_password_in_a_url_needs_a_private_file(tmp_path: Path) -> None:
    (file := tmp_path / "config.yaml").write_text(NODES + "log: {url: 'redis://:hush@host'}")
    file.chmod(0o644)
    with pytest.raises(ConfigError, match=r"log\.url is \(hidden\): others can read this file"):
        load(file, {})
