"""A cluster of real server processes on this machine, each pair of nodes connected through a proxy of the harness.

The harness uses only a node's command line, configuration file, HTTP API, signals and traces; it never imports the
server. Nodes die with the harness, however it ends.
"""

import asyncio
import contextlib
import os
import platform
import random
import shutil
import signal
import sys
from collections.abc import Collection, Sequence
from importlib import metadata
from pathlib import Path
from typing import Final

from tracegen.backends.archive.interface import Existing
from tracegen.backends.archive.shape import NO_ARCHIVE, ArchiveShape
from tracegen.backends.connection import HttpConnection
from tracegen.backends.disk.copies import copy_directory, empty, put_back
from tracegen.backends.disk.power import NEMESES as NEEDS_DISK
from tracegen.backends.disk.power import powered_disk
from tracegen.backends.docker.agent import corrupt_table_rows
from tracegen.backends.probing import cross, is_reset
from tracegen.backends.proxy import HOST, LoopbackWire, Proxy
from tracegen.backends.spawning import free_ports, spawn
from tracegen.core.cluster import Crossing, NodeState
from tracegen.core.errors import HarnessError, HitByAnotherFault
from tracegen.core.run_paths import RunPaths, last_lines
from tracegen.core.scenario import ClusterShape
from tracegen.mutants.process import with_changes, write_changes
from tracegen.systems.amberio.archive.s3 import S3Behind, S3Process
from tracegen.systems.amberio.node_config import NO_SECTIONS, Site, disks_below, node_config, write_config
from tracegen.systems.amberio.probes import HEALTH, until_ready

SERVER: Final = (sys.executable, "-m", "impl.server")
END_S: Final = 60.0


class _Node:
    """One node's process, and whether the harness asked it to end."""

    def __init__(self, node_id: str, port: int) -> None:
        self.node_id = node_id
        self.port = port
        self.process: asyncio.subprocess.Process | None = None
        self.end_is_wanted = True

    @property
    def is_gone(self) -> bool:
        return self.process is None or self.process.returncode is not None

    @property
    def has_died(self) -> bool:
        """Did it end without being asked to?"""
        return self.is_gone and not self.end_is_wanted

    def end(self, number: signal.Signals) -> None:
        """Ask it to end. Raises HarnessError if it has ended already."""
        self.send(number)
        self.end_is_wanted = True

    def send(self, number: signal.Signals) -> None:
        if self.process is None or self.process.returncode is not None:
            raise HarnessError(f"{self.node_id} is gone: it cannot get {number.name}")
        # Not `send_signal`: it reaps a process that has just died, and asyncio then reports 255 as its exit code.
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.process.pid, number)


class ProcessCluster:
    """See `face.Cluster`. `command` starts a node, before --config and --node; `nemeses` are those of the run.

    An archive of kind s3 is started with the cluster; one of kind directory is in the run's directory.
    """

    def __init__(
        self,
        run_paths: RunPaths,
        shape: ClusterShape,
        *,
        archive: ArchiveShape = NO_ARCHIVE,
        nemeses: Collection[str] = (),
        mutants: Sequence[str] = (),
        keep: bool = False,
        command: Sequence[str] = SERVER,
    ) -> None:
        self._run_paths = run_paths
        self._shape = shape
        self._archive_shape = archive
        self._keep = keep
        self._powered = {node: powered_disk(run_paths, node) for node in shape.node_ids if NEEDS_DISK & set(nemeses)}
        self._mutants = tuple(mutants)
        self._command = with_changes(command, run_paths.changes.resolve()) if mutants else tuple(command)
        *ports, archive_port = free_ports(shape.nodes + 1)
        self._s3: S3Behind | None = None
        if archive.kind == "s3":
            log = run_paths.log("archive")
            server = S3Process(log, archive_port)
            self._s3 = S3Behind(shape.node_ids, server, log, run_paths.archive_changes, archive.request_lifetime_s)
        self._nodes = {node: _Node(node, port) for node, port in zip(shape.node_ids, ports, strict=True)}
        self._deaths: list[str] = []
        """How nodes died that were started again since."""
        pairs = [(a, b) for a in shape.node_ids for b in shape.node_ids if a != b]
        self._wires = {pair: LoopbackWire(*pair) for pair in pairs}
        self._proxies = {
            (a, b): Proxy(self._wires[a, b], self._wires[b, a], (HOST, self._nodes[b].port)) for a, b in pairs
        }

    @property
    def nodes(self) -> tuple[str, ...]:
        return self._shape.node_ids

    @property
    def archive(self) -> S3Behind | None:
        return self._s3

    async def start(self, existing: Sequence[Existing] = ()) -> None:
        self._run_paths.make()
        if self._mutants:
            write_changes(self._mutants, self._run_paths.changes)
        for proxy in self._proxies.values():
            await proxy.open()
        if self._s3 is not None:
            await self._s3.start(existing)
        await asyncio.gather(*(disk.mount() for disk in self._powered.values()))
        secret = random.SystemRandom().randbytes(16).hex()
        for node in self.nodes:
            write_config(self._run_paths.config(node), self._config(node, secret))
        await asyncio.gather(*(self.start_node(node) for node in self.nodes))

    async def stop(self) -> list[str]:
        ended = await asyncio.gather(*(self._end(node) for node in self._nodes.values() if not node.is_gone))
        for proxy in self._proxies.values():
            proxy.close()
        if self._s3 is not None:
            await self._s3.stop()
        await asyncio.gather(*(disk.unmount() for disk in self._powered.values()))
        if not self._keep:
            for disks in (self._run_paths.disks, self._run_paths.copies, self._run_paths.platters):
                await asyncio.to_thread(shutil.rmtree, disks, ignore_errors=True)
        return [problem for problem in ended if problem is not None]

    def connection(self, node: str) -> HttpConnection:
        return HttpConnection(HOST, self._nodes[node].port)

    async def start_node(self, node: str) -> None:
        one = self._nodes[node]
        if not one.is_gone:
            raise HarnessError(f"{node} runs already; it cannot be started")
        if one.has_died:
            self._deaths.append(self._death(one))
        command = [*self._command, "--config", str(self._run_paths.config(node).resolve()), "--node", node]
        with self._run_paths.log(node).open("ab") as log:
            one.process = await spawn(command, log)
        one.end_is_wanted = False
        try:
            await self._until_ready(one)
        except HarnessError as error:
            if one.end_is_wanted:
                raise HitByAnotherFault(str(error)) from None
            raise

    async def kill(self, node: str) -> int:
        one = self._nodes[node]
        one.end(signal.SIGKILL)
        return await self._exit_code(one)

    async def cut_power(self, node: str) -> int:
        self._powered[node].hold()
        await self.kill(node)
        return await self._powered[node].cut()

    async def spoil_part(self, node: str) -> bool:
        return await self._powered[node].spoil_part()

    async def lose_disk(self, node: str) -> int:
        return await asyncio.to_thread(empty, self._run_paths.disks.resolve() / node)

    async def copy_disk(self, node: str) -> None:
        self.pause(node)
        try:
            await asyncio.to_thread(copy_directory, self._run_paths.disks / node, self._run_paths.copies / node)
        finally:
            self.resume(node)

    async def restore_disk(self, node: str) -> int:
        return await asyncio.to_thread(put_back, self._run_paths.copies / node, self._run_paths.disks / node)

    async def corrupt_table_rows(self, node: str, seed: str, table: str) -> int:
        return await asyncio.to_thread(corrupt_table_rows, str(self._run_paths.disks.resolve() / node), seed, table)

    async def terminate(self, node: str) -> int:
        one = self._nodes[node]
        one.end(signal.SIGTERM)
        return await self._exit_code(one)

    def pause(self, node: str) -> None:
        self._nodes[node].send(signal.SIGSTOP)

    def resume(self, node: str) -> None:
        self._nodes[node].send(signal.SIGCONT)

    def state(self, node: str) -> NodeState:
        one = self._nodes[node]
        if one.process is None or one.process.returncode is not None:
            return "gone"
        try:
            # the state follows the command's name, which is in brackets and may contain anything
            letter = Path(f"/proc/{one.process.pid}/stat").read_text().rpartition(")")[2].split()[0]
        except OSError:
            return "gone"
        if letter in "ZX":
            return "gone"
        return "paused" if letter in "Tt" else "running"

    def wire(self, source: str, target: str) -> LoopbackWire:
        return self._wires[source, target]

    async def try_link(self, source: str, target: str, timeout_s: float) -> Crossing:
        return await cross(self._proxies[source, target].address, HEALTH, timeout_s)

    async def is_link_reset(self, source: str, target: str, timeout_s: float) -> bool:
        return await is_reset(self._proxies[source, target].address, timeout_s)

    def unexpected_deaths(self) -> list[str]:
        return self._deaths + [self._death(one) for one in self._nodes.values() if one.has_died]

    def versions(self) -> dict[str, str]:
        try:
            own = metadata.version("amberio")
        except metadata.PackageNotFoundError:
            own = "not installed"
        return {"amberio": own, "python": platform.python_version(), "system": platform.platform(terse=True)}

    def _config(self, node: str, secret: str) -> dict[str, object]:
        sites = {one.node_id: self._site(one) for one in self._nodes.values()}
        routes = {b: "{}:{}".format(*proxy.address) for (a, b), proxy in self._proxies.items() if a == node}
        shape = self._archive_shape
        archive = shape.sections(self._place_of_archive(node)) if shape.is_there else NO_SECTIONS
        own, every = sites[node], list(sites.values())
        return node_config(own, every, self._shape, secret, routes=routes, archive=archive)

    def _site(self, one: _Node) -> Site:
        disks = disks_below(str(self._run_paths.disks.resolve() / one.node_id), self._shape.disks_per_node)
        return Site(one.node_id, HOST, one.port, disks, str(self._run_paths.traces.resolve()))

    def _place_of_archive(self, node: str) -> dict[str, object]:
        if self._s3 is not None:
            return self._s3.place(node)
        directory = self._run_paths.archive.resolve()
        directory.mkdir(exist_ok=True)
        return {"directory": {"path": str(directory)}}

    async def _until_ready(self, one: _Node) -> None:
        log = self._run_paths.log(one.node_id)
        await until_ready(one.node_id, (HOST, one.port), lambda: self._death(one) if one.is_gone else None, log)

    async def _exit_code(self, one: _Node) -> int:
        assert one.process is not None
        try:
            async with asyncio.timeout(END_S):
                return await one.process.wait()
        except TimeoutError:
            raise HarnessError(
                f"{one.node_id} still runs {END_S:g} s after its signal{self._last_lines(one)}"
            ) from None

    async def _end(self, one: _Node) -> str | None:
        """Stop a node. Returns what went wrong, if anything."""
        assert one.process is not None
        if one.is_gone:  # since `stop` looked
            return self._death(one)
        one.send(signal.SIGCONT)  # a paused node does not react to SIGTERM
        one.end(signal.SIGTERM)
        try:
            code = await self._exit_code(one)
        except HarnessError as error:
            one.send(signal.SIGKILL)
            await one.process.wait()
            return str(error)
        return None if code == 0 else f"{one.node_id} ended with exit code {code}{self._last_lines(one)}"

    def _death(self, one: _Node) -> str:
        code = one.process.returncode if one.process is not None else None
        return f"{one.node_id} ended by itself with exit code {code}{self._last_lines(one)}"

    def _last_lines(self, one: _Node) -> str:
        return last_lines(self._run_paths.log(one.node_id))
