"""The faults that act through a plug-in's attributes and hooks, shown on the toy with its primary as a helper."""

import asyncio
import json
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from checker.history import Fault, read_history
from tracegen.backends.process import ProcessCluster
from tracegen.core.errors import NoEffect
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.faults.membership import MembershipChange
from tracegen.systems.loading import TOY, load
from tracegen.systems.tests.support import running
from tracegen.systems.tests.test_systems import IMPORTS, tracegen, verdict_on

pytestmark = pytest.mark.deep

FORWARDERS = f"""{IMPORTS}
class Forwarders(ToySystem):
    nodes, helpers, data_files = ["a", "b", "c"], ["n1"], ["*.db"]
    options = {{"reads": "forwarded", "check": "true"}}

    def prepare(self, node):
        for name in ("state.db", "other"):
            if not (node.data / name).exists():
                (node.data / name).write_text("intact" * 1000)

    def command(self, node):
        return ["sh", "-c", f'cd {{node.data}}; {{self.options["check"]}} && exec "$@"', "sh", *super().command(node)]
"""
MEMBERS = (
    (TOY / "system.toml").read_text().replace('nodes = ["n1", "n2", "n3"]', 'nodes = ["a", "b", "c"]\nhelpers = ["n1"]')
    + """
[remove_node]
run = ["rm", "-f", "{{ node.name }}.member"]
timeout_s = 60
[add_node]
run = ["touch", "{{ node.name }}.member"]
timeout_s = 60
[members]
run = ["sh", "-c", "ls *.member"]
result = "text.replace('.member', '').split()"
timeout_s = 60
"""
)


@pytest.fixture(autouse=True)
def with_the_plugin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.copy(TOY / "server.py", tmp_path)
    Path("forwarders.py").write_text(FORWARDERS)
    for name in "abc":
        Path(f"{name}.member").touch()


def faults_of(verdict: Any) -> Sequence[Fault]:
    return read_history(Path(verdict["run"])).faults


def test_drawn_faults_overlap_and_each_has_its_evidence() -> None:
    verdict = verdict_on("toy", 0, "--faults", "partition,kill", "--overlap", "2")
    first, second, *_ = faults_of(verdict)
    assert (str(first), second.kind) == ("partition n1", "kill") and first.took_effect and second.took_effect
    assert second.start_us < (first.end_us or 0) and verdict["notes"] == []


def test_the_verdict_notes_it_if_no_faults_can_overlap() -> None:
    (note,) = verdict_on("toy", 0, "--faults", "partition", "--overlap", "2")["notes"]
    assert note.startswith("no faults overlapped")


def test_a_rotation_damages_the_chosen_files_of_one_minority() -> None:
    faults = faults_of(verdict_on("forwarders.py", 0, "--faults", "bit_flip,truncate", "--files", "oth*"))
    assert [each.kind for each in faults] == ["bit_flip", "truncate"]
    ((node,),) = {each.nodes for each in faults}
    assert all(each.detail.startswith(f"{node} other: ") for each in faults)


def test_a_node_that_detects_corruption_and_does_not_start_is_noted_and_left_out() -> None:
    verdict = verdict_on("forwarders.py", 0, "--faults", "bit_flip,kill_all", "--set", "check=cmp state.db other")
    flip, kill = faults_of(verdict)
    (note,) = verdict["notes"]
    assert note.startswith(f"{flip.nodes[0]} does not start with a damaged file") and "differ" in note
    assert {*kill.nodes} == {"a", "b", "c"} - {*flip.nodes}


def test_the_only_node_that_does_not_start_leaves_no_verdict() -> None:
    Path("one.py").write_text(FORWARDERS.replace('["a", "b", "c"]', '["a"]'))
    verdict = verdict_on("one.py", 2, "--faults", "truncate", "--set", "check=cmp state.db other")
    assert "no node is left to check" in json.dumps(verdict)


def test_a_spare_replaces_a_removed_node_and_faults_and_clients_follow() -> None:
    Path("members.toml").write_text(f'spare_nodes = ["d"]\n{MEMBERS}')
    verdict = verdict_on("members.toml", 0, "--faults", "membership,kill_all", "--seed", "2")
    change, kill = faults_of(verdict)
    left = sorted({"a", "b", "c"} - {*change.nodes})
    assert change.detail.startswith(f"{change.nodes[0]} removed (members: {' '.join(left)}) and wiped")
    assert change.detail.endswith(f"d added (members: {' '.join(left)} d)")
    assert list(kill.nodes) == [*left, "d"] and verdict["notes"] == []
    operations = read_history(Path(verdict["run"])).operations
    assert {each.node for each in operations if each.invoke_us > kill.start_us} == {*left, "d"}


def test_a_node_that_does_not_start_is_rebuilt_for_the_next_damage() -> None:
    Path("rebuilt.py").write_text(f"""{FORWARDERS}
    names = frozenset(nodes)
    def remove_node(self, node): self.names -= {{node.name}}
    def add_node(self, node): self.names |= {{node.name}}
    def members(self): return self.names
""")
    arguments = ("--faults", "bit_flip,truncate,membership", "--set", "check=cmp state.db other")
    faults = faults_of(verdict_on("rebuilt.py", 0, *arguments))
    assert [str(each) for each in faults] == [
        f"{kind} {faults[0].nodes[0]}" for kind in ("bit_flip", "membership", "truncate")
    ]


def test_a_node_that_is_still_a_member_is_not_wiped() -> None:
    Path("stuck.py").write_text(f"""{FORWARDERS}
    def remove_node(self, node): pass
    def add_node(self, node): pass
    def members(self): return self.nodes
""")
    system = load("stuck.py")

    async def check() -> None:
        async with running(ProcessCluster(system, RunPaths(Path("run")))) as cluster:
            system.ready_s, kept = 0.1, system.cluster["a"].data / "other"
            spec = FaultSpec("membership", 0.0, 0.1)
            change = MembershipChange(cluster=cluster, spec=spec, nodes=("a",), links=(), end_s=0.0, seed="")
            with pytest.raises(NoEffect, match="a is still a member"):
                await change.inject()
            await change.heal()
            assert kept.exists() and cluster.nodes == ("a", "b", "c")

    asyncio.run(check())


def test_a_majority_is_never_removed() -> None:
    Path("members.toml").write_text(MEMBERS)
    head = 'name = "a"\ndescription = "b"\nsystem = "members.toml"\nduration_s = 1\n'
    Path("two.toml").write_text(f'{head}faults = [{{ nemesis = "membership", target = "a+b", at_s = 0 }}]')
    done = tracegen("run", "two.toml")
    assert done.exit_code == 2 and "no majority" in done.output
    assert len(list(Path().glob("*.member"))) == 3


def test_membership_without_the_hooks_is_explained() -> None:
    done = tracegen("run", "--system", "toy", "--faults", "membership")
    assert done.exit_code == 2 and "needs `remove_node`, `add_node` and `members`" in done.output


def test_a_pattern_that_leaves_the_data_directory_is_explained() -> None:
    Path("bad.py").write_text(FORWARDERS.replace("*.db", "../*"))
    head = 'name = "a"\ndescription = "b"\nsystem = "toy"\n'
    Path("bad.toml").write_text(f'{head}faults = [{{ nemesis = "truncate", files = "../*" }}]')
    for arguments in (("--system", "bad.py"), ("--system", "toy", "--files", "../*"), ("bad.toml",)):
        done = tracegen("run", *arguments)
        assert done.exit_code == 2 and "'../*'; use a glob pattern within" in done.output, done.output
