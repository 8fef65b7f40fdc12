"""No documented command and no shipped file starts a node that strangers can use."""

import re
from pathlib import Path

import pytest

from impl.access.credentials import SECRET, TOKEN
from impl.server.config_file import read_tree, settings_of
from integration.deploy.test_compose import FILES, exported_secrets, nodes_of, written
from integration.support.packages import ROOT

TEXTS = {
    str(file.relative_to(ROOT)): file.read_text(encoding="utf-8")
    for pattern in ("README.md", "Makefile", "*.yaml", "docs/**/*.md", "examples/deploy/**/*")
    for file in ROOT.glob(pattern)
    if file.is_file() and file.name not in ("changelog.md", "config.yaml", "keys.yaml")
}


def test_every_published_port_is_on_loopback() -> None:
    runs = [run for text in TEXTS.values() for run in re.findall(r"docker run(?:.*\\\n)*.*", text)]
    ports = [port for run in runs for port in re.findall(r" (?:--publish\S*|-[pP])[ =](\S+)", run)]
    services = [service for file in FILES for service in written(ROOT / file)["services"].values()]
    assert ports and services and not any("network_mode" in service for service in services)
    ports += [port for service in services for port in service.get("ports", ())]
    assert [port for port in ports if not port.startswith("127.0.0.1:")] == []


def test_no_configuration_serves_other_machines_without_credentials() -> None:
    blocks = [block for text in TEXTS.values() for block in re.findall(r"```\w*\n(.*?)```", text, re.DOTALL)]
    files = [text for name, text in TEXTS.items() if name.endswith(".yaml")]
    for text in (*blocks, *files):
        if re.search(r"anonymous: (true|\[(nbd|iscsi|nvme))", text):
            assert set(re.findall(r'bind_addr: "?([^:]+)', text)) <= {"127.0.0.1"}, text
    for name in TEXTS:
        if name.startswith("examples/") and "initial_cluster:" in TEXTS[name]:
            variables = dict.fromkeys(re.findall(r"\$\{(\w+)\}", TEXTS[name]), "long enough for a secret")
            assert settings_of(read_tree(ROOT / name), variables, name).s3.credentials_file, name


def test_no_secret_is_published_that_a_node_would_accept() -> None:
    found = [
        (name, value)
        for name, text in TEXTS.items()
        for value in re.findall(
            r"""(?:secret: |token: |SECRET: |SECRET=|SECRET:-|_ACCESS_KEY=)["']?([^\s"',}`]+)""", text
        )
        if not value.startswith("$") and value in SECRET
    ]
    assert found == []


@pytest.mark.parametrize("file", FILES)
def test_a_composition_takes_random_and_lasting_secrets_from_the_script(file: str, tmp_path: Path) -> None:
    (other := tmp_path / "other").mkdir()
    exported = exported_secrets(tmp_path)
    assert exported == exported_secrets(tmp_path) and set(exported.values()).isdisjoint(
        exported_secrets(other).values()
    )
    assert all(value in TOKEN for value in exported.values())
    assert set(re.findall(r"\$\{(\w+):\?", TEXTS[file])) <= exported.keys()
    assert all("$$KEYS" in written(ROOT / file)["services"][node]["entrypoint"][2] for node in nodes_of(file))
