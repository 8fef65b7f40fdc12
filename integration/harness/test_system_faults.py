"""Faults reach the nodes of any system, as processes and as containers, and clients see their consequences."""

import asyncio
import io
import itertools
import os
import re
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from checker.history import read_history
from integration.support.packages import need
from tracegen.amberio.tests.images import need_engine
from tracegen.backends.docker.engine import RunLabel, connect, left_by
from tracegen.backends.process import ProcessCluster
from tracegen.clients.generators import GENERATORS
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Address, Client, ClientSession, ContainerOptions, Node, System
from tracegen.faults.registry import FOR_PLUGINS, PRESETS
from tracegen.runner import schedules
from tracegen.systems.loading import TOY, load
from tracegen.systems.tests.support import run_system, running
from tracegen.systems.toy.system import ToySystem

pytestmark = pytest.mark.deep

RELAY = """
import os, socket, socketserver, sys
class Relay(socketserver.StreamRequestHandler):
    def handle(self):
        if not (port := self.rfile.readline().strip()):
            return self.wfile.write(b"%d\\n" % os.getpid())
        with socket.create_connection(("127.0.0.1", int(port))) as peer:
            peer.sendall(b"\\n")
            self.wfile.write(peer.recv(100))
os.setsid()
socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer(("127.0.0.1", int(sys.argv[1])), Relay).serve_forever()
"""
STAY_CONNECTED = """
import contextlib, select, socket
def stay_connected():  # so that `drop` always finds a connection
    while sys.argv[3] != "self":
        with contextlib.suppress(OSError), socket.create_connection(sys.argv[3].split(":")) as primary:
            primary.recv(1)
        select.select([], [], [], 0.1)
threading.Thread(target=stay_connected, daemon=True).start()
"""
GOSSIP = """
import itertools, runpy, socket, sys, threading, time
udp, peer = socket.socket(type=socket.SOCK_DGRAM), sys.argv[1]
udp.bind(("", 7946))
def send():
    for number in itertools.count():
        udp.sendto(b"%d" % number, (peer, 7946))
        time.sleep(0.005)
def receive():
    last = int(udp.recv(20))
    while True:
        if (number := int(udp.recv(20))) > last + 1:
            print("missed", number - last - 1, flush=True)
        last = number
for each in (send, receive):
    threading.Thread(target=each, daemon=True).start()
del sys.argv[:2]
runpy.run_path(sys.argv[0], run_name="__main__")
"""
WAIT_S = 60.0
needs_fuse = pytest.mark.skipif(not os.access("/dev/fuse", os.W_OK), reason="no FUSE")


class Relays(System):
    """A system whose nodes reply with their own pid, or relay the pid of the node at a given port.

    Each node is the child of a shell script, in a new session.
    """

    def command(self, node: Node) -> list[object]:
        return ["sh", "-c", '"$@" & wait', "sh", sys.executable, "-S", "-c", RELAY, node.address.port]


async def ask(address: Address, port: object = "") -> str:
    reader, writer = await asyncio.open_connection(*address)
    with closing(writer):
        writer.write(f"{port}\n".encode())
        return (await asyncio.wait_for(reader.readline(), WAIT_S)).decode().strip()


def state(pid: str) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "Z"


def test_a_cut_link_stops_exactly_its_source_although_all_use_the_same_address(tmp_path: Path) -> None:
    async def check() -> None:
        system = Relays("relays", tmp_path, {})
        async with running(ProcessCluster(system, RunPaths(tmp_path))) as cluster:
            proxies = {name: node.advertised["client"] for name, node in system.cluster.items()}
            links = list(itertools.permutations(cluster.nodes, 2))
            for link in links:
                cluster.wire(*link).cut()
                assert [(a, b) for a, b in links if not await ask(system.cluster[a].address, proxies[b].port)] == [link]
                assert await ask(proxies[link[1]]), "a client is never cut off"
                cluster.open_links(link)

    asyncio.run(check())


def test_signals_reach_a_descendant_that_has_left_the_session(tmp_path: Path) -> None:
    async def check() -> None:
        system = Relays("relays", tmp_path, {})
        async with running(ProcessCluster(system, RunPaths(tmp_path))) as cluster, asyncio.timeout(WAIT_S):
            pid = await ask(system.cluster["n1"].address)
            cluster.pause("n1")
            while state(pid) != "T":  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            cluster.resume("n1")
            assert await ask(system.cluster["n1"].address) == pid
            stopped = await ask(system.cluster["n2"].address)
            await cluster.terminate("n2")
            assert state(stopped) in "ZX"
        assert state(pid) in "ZX"

    asyncio.run(check())


@needs_fuse
@pytest.mark.deep
@pytest.mark.parametrize(
    "place",
    ["processes", pytest.param("containers", marks=pytest.mark.containers)],
)
def test_every_fault_takes_effect_and_none_refuses_a_correct_system(
    place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    need("faketime")
    monkeypatch.setattr(schedules, "ATTEMPTS", 30)  # faults this short may miss on a busy machine
    server = (TOY / "server.py").read_text()
    (tmp_path / "server.py").write_text(server.replace("if __name__", f"{STAY_CONNECTED}if __name__"))
    text = (TOY / "system.toml").read_text().replace('"n3"]', '"n3", "n4"]')
    if place == "containers":  # the image's entry point is Python
        text = f'image = "{need_engine().rig}"\n' + text.replace('"{{ python }}", ', "")
    (tmp_path / "system.toml").write_text(text)
    system = load(str(tmp_path))
    kinds = [kind for kind in PRESETS if kind not in ("disk_lost", "disk_restored", "packet_loss", *FOR_PLUGINS)]
    verdict = run_system(system, RunPaths(tmp_path / "run"), faults=kinds, fault_s=0.8, rate_per_s=50)
    assert (verdict.status, verdict.reasons, verdict.notes) == ("accepted", [], [])
    assert {
        fault.name.rpartition("-")[0] for fault in read_history(Path(verdict.run)).faults if fault.took_effect
    } == set(kinds)
    assert "stored" in (tmp_path / "run/logs/n1.log").read_text()
    if place == "containers":
        assert left_by(connect(), harness=RunLabel().harness).count == 0


@pytest.mark.containers
def test_packet_filters_cut_udp_between_real_addresses_although_the_image_has_no_iptables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setattr(schedules, "ATTEMPTS", 30)
    dockerfile = f"FROM {need_engine().rig}\nRUN rm /usr/sbin/*tables*"
    request.addfinalizer((engine := connect()).close)
    image, _ = engine.images.build(fileobj=io.BytesIO(dockerfile.encode()), network_mode="none", rm=True)
    request.addfinalizer(image.remove)
    (tmp_path / "node.py").write_text(GOSSIP)

    class Gossip(ToySystem):
        """Nodes share nothing but datagrams. Clients use the first."""

        def command(self, node: Node) -> list[object]:
            peer = next(each.address.host for each in self.cluster.values() if each is not node)
            return [tmp_path / "node.py", peer, *super().command(node)[1:4], "self", "forwarded"]

        def client(self, node: Node) -> Client:
            return super().client(self.cluster["n1"])

    system: System = Gossip("gossip", TOY, {})
    system.nodes = ("n1", "n2")
    system.image, system.container = str(image.id), ContainerOptions(read_only=[tmp_path / "node.py"])
    verdict = run_system(system, RunPaths(tmp_path / "run"), faults=["partition", "packet_loss"], fault_s=1.0)
    assert (verdict.status, verdict.reasons, verdict.notes) == ("accepted", [], [])
    cut = next(each for each in read_history(Path(verdict.run)).faults if each.took_effect)
    assert cut.kind == "partition" and "then the filters stopped" in cut.detail
    missed = re.findall(r"missed (\d+)", (tmp_path / "run/logs/n2.log").read_text())
    assert max(map(int, missed)) >= 10, "so many in a row are not lost at random"


@pytest.mark.parametrize("fault", ["disk_lost", pytest.param("power_cut", marks=needs_fuse)])
def test_a_system_with_one_unsynced_copy_loses_writes(fault: str, tmp_path: Path) -> None:
    def write_once(session: ClientSession) -> None:
        session.invoke("write", session.key(str(session.unique())), 1)

    (tmp_path / "server.py").write_text((TOY / "server.py").read_text().replace("os.fsync(descriptor)", ""))
    system = load("toy")
    system.folder, system.nodes, system.workloads = tmp_path, ["n1"], [replace(GENERATORS["register"], step=write_once)]
    runs = (RunPaths(tmp_path / f"run{number}") for number in range(10))  # a cut just after a write-back loses nothing
    assert any(run_system(system, run, faults=[fault], fault_s=0.3).anomalies for run in runs)
