"""This release reads, runs and offers all that the fixtures of earlier ones record (docs/reference/stability.md)."""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import pytest

from impl.cluster import wire
from impl.protocol.upgrade import NEWEST, VERSIONS
from impl.server.config_file import read_tree, settings_of
from integration.stability import links, names, sites
from integration.stability.record import FIXTURES
from integration.support.cluster import Nodes, running
from integration.support.lost_site import Successor

RELEASES: Final = {folder: json.loads((folder / "link.json").read_bytes()) for folder in sorted(FIXTURES.iterdir())}
SUPPORTED: Final = [folder for folder, link in RELEASES.items() if link["version"] in VERSIONS]
"""The releases whose data directories and links this one supports."""
STABLE: Final = [folder for folder in RELEASES if not folder.name.startswith("0.")]
WITHDRAWN: Final = {
    "0.1.0": {
        *("CACHE", "pages.Lookup", "pages.Found", "pages.TakeNote", "pages.Publish", "pages.Invalidate"),
        *("protocol.Description", "protocol.Note"),
    }
}
"""The sample frame and the messages of shared buckets in the last development version, which are no longer understood.

A node does not serve these buckets until the upgrade is finalized. A stable release must not be added here.
"""


def each(folders: list[Path]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("release", folders, ids=[folder.name for folder in folders])


def responses(nodes: Nodes, expected: Mapping[str, str]) -> dict[str, str]:
    assert nodes.iam("GetUser", UserName="carol")
    return {target: sites.digest(nodes.request(f"GET {target}")) for target in expected}


def unpack(name: str, release: Path, root: Path) -> dict[str, str]:
    """Extract a recorded site into `root`, and return the responses that this release must give from its files.

    The last development version did not bind encrypted objects to their names, so these objects must be refused.
    """
    recorded = sites.unpack(name, release, root)
    unbound = [target for target in recorded if release.name == "0.1.0" and target.endswith("/encrypted")]
    return {**recorded, **dict.fromkeys(unbound, "502  - application/xml - - -")}


def run(*arguments: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-m", *map(str, arguments)], capture_output=True, text=True, check=False)


def test_the_newest_cluster_version_and_the_one_before_have_fixtures() -> None:
    assert {RELEASES[folder]["version"] for folder in SUPPORTED} == VERSIONS.keys()


@each(STABLE)
@pytest.mark.parametrize("name", names.LISTS)
def test_nothing_stable_is_removed_changed_or_newly_required(name: str, release: Path) -> None:
    if name != "versions" or release in SUPPORTED:
        assert names.breaks((release / f"{name}.txt").read_text(), names.text_of(names.LISTS[name]())) == []


def test_only_new_owners_and_optional_members_are_additions() -> None:
    assert names.breaks("a x! y\n", "a x! y z\nb w!\n") == []
    assert names.breaks("a x! y\nb w\n", "a x! z!\n") == ["a has lost y", "a now requires z!", "b has lost w"]


@each(SUPPORTED)
def test_a_link_of_the_release_is_accepted_in_both_directions_with_every_kind_of_frame(release: Path) -> None:
    link, withdrawn = RELEASES[release], WITHDRAWN.get(release.name, set())
    version, dialler = link["version"], links.dialling(link["version"])
    greeting = links.greeting(link["request"], version)
    dialler.check_response(link["response"].encode().removesuffix(b"\r\n\r\n"))
    for sent, recorded in ((dialler.request("n2"), link["request"]), (greeting.response, link["response"])):
        assert {line for line in recorded.splitlines() if "newest" not in line} <= {*sent.decode().splitlines()}
    frames = wire.FrameDecoder(greeting.seals.receiving)
    for name, record in link["records"].items():
        ((kind, _, payload, _),) = frames.feed(bytes.fromhex(record))
        assert kind.name == name
        if name not in withdrawn:
            wire.decode(payload, type=links.payload_type(name, version))
    breaks = names.breaks((release / "payloads.txt").read_text(), links.layouts())
    assert [each for each in breaks if each.split()[0] not in withdrawn] == []


@pytest.mark.gate
@each(SUPPORTED)
@pytest.mark.parametrize("name", sites.SITES)
def test_the_data_of_the_release_is_served_before_and_after_finalizing(
    name: str, release: Path, tmp_path: Path
) -> None:
    expected = unpack(name, release, tmp_path)
    with running(sites.site(name, tmp_path)) as nodes:
        assert responses(nodes, expected) == expected
        # the release would refuse the links of this one; the other site has its own directory in such a setting
        assert name != "cluster" or "agreed settings have changed" not in nodes.log("n1")
        assert nodes.json("cluster", "finalize") == {"before": RELEASES[release]["version"], "version": NEWEST}
        nodes.kill("n1")
        nodes.start("n1")
        assert responses(nodes, expected) == expected


@pytest.mark.gate
@each(list(RELEASES))
def test_a_site_of_the_release_is_recovered_from_its_origin(release: Path, tmp_path: Path) -> None:
    expected = unpack("single", release, tmp_path)
    shutil.rmtree(tmp_path / "disks")
    with running(Successor(tmp_path, 1, preset=sites.SINGLE, origin=tmp_path / "archive")) as nodes:
        assert responses(nodes, expected) == expected


@pytest.mark.gate
@each(list(RELEASES))
def test_the_traces_of_the_release_are_accepted(release: Path, tmp_path: Path) -> None:
    sites.unpack("cluster", release, tmp_path)
    (tmp_path / "run.json").write_text(json.dumps({"manifest": "spec/membership/manifest.toml", "traces_only": True}))
    assert (ended := run("checker", "verify", tmp_path)).returncode == 0, ended


@pytest.mark.gate
@each(STABLE)
def test_a_manifest_of_the_release_gives_the_same_verdicts_and_exit_codes(release: Path, tmp_path: Path) -> None:
    lock = shutil.copytree(release / "lock", tmp_path / "lock")
    verify = ("checker", "verify", lock / "run", "--manifest", lock / "spec/lock.toml")
    assert (ended := run(*verify)).returncode == 0, ended
    trace = lock / "run/traces/a.1.ndjson"
    trace.write_text(trace.read_text().replace('"held": false', '"held": true'))
    assert run(*verify).returncode == 1
    shutil.rmtree(lock / "run")
    assert run(*verify).returncode == 2


@pytest.mark.gate
@each(STABLE)
@pytest.mark.parametrize("plugin", ["system.py", "system.toml"])
def test_a_plugin_of_the_release_runs(plugin: str, release: Path, tmp_path: Path) -> None:
    for name in (plugin, "server.py"):
        shutil.copy(release / "plugin" / f"{name}.txt", tmp_path / name)
    options = ("--faults", "kill", "--seconds", 1, "--fault-seconds", 0.3, "--runs", tmp_path / "runs")
    assert (ended := run("tracegen", "run", "--system", tmp_path / plugin, *options)).returncode == 0, ended


@each(STABLE)
def test_a_configuration_of_the_release_is_valid(release: Path) -> None:
    file = release / "config.yaml"
    variables = dict.fromkeys(re.findall(r"\$\{(\w+)\}", file.read_text()), "a value of enough length for a secret")
    assert settings_of(read_tree(file), variables, file.name).nodes


@pytest.mark.gate
def test_amberio_exits_with_0_for_success_1_for_a_negative_result_and_2_for_an_error(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=sites.RECOVERABLE)) as nodes:
        assert nodes.amberio("nodes", "list").code == 0
        assert nodes.amberio("nodes", "drain", "n9").code == 2
        assert nodes.amberio("cluster", "checkpoint").code == 1  # no origin keeps it
        assert nodes.stop("n1") == 0
    assert run("impl.server", "--config", tmp_path / "missing.yaml").returncode == 2
