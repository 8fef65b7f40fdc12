"""Generated sequences pass on real processes with unusual configurations.

They cover the code that the simulator replaces: sockets, files, certificates, commands, worker processes, the
registries, and the cluster's own use of TLC. Each run gets an empty folder, and returns the problems that it has found.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import asdict, replace

from impl.config.cluster import EtcdSettings, RedisSettings
from integration.support.registries import PASSWORD, USER, etcd_server, lock_etcd, redis_server
from integration.support.tls import certificate
from tracegen.amberio.sequences.system import NAME, SequenceSystem
from tracegen.amberio.targets.case import findings
from tracegen.backends.spawning import free_ports
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Node
from tracegen.runner.run import record, run
from tracegen.systems.loading import default_scenario


class _ListeningWithTls(SequenceSystem):
    """Nodes that also have a TLS port. They load and examine their certificates, but the clients use plain HTTP."""

    ports = (*SequenceSystem.ports, "tls")

    def config_of(self, node: Node) -> dict[str, object]:
        config: dict[str, Any] = super().config_of(node)
        for each in config["initial_cluster"]["nodes"]:
            each["tls_bind_addr"] = str(self.cluster[each["node_id"]].listen["tls"])
        return config


def _with_certificates(folder: Path) -> list[str]:
    files = certificate(folder, "server")
    with etcd_server(folder, tls=files) as registry:
        options = _options(3, "log_tier,grpc,notifications,administration", registry, tls=files)
        return _checked_run(_ListeningWithTls(NAME, folder, options), folder)


def _with_workers(folder: Path) -> list[str]:
    with redis_server(folder) as registry:
        options = _options(1, "large_bodies,uploads,users,audit,rate_limits,restarts,administration", registry)
        return _checked_run(SequenceSystem(NAME, folder, options | {"workers": "2"}), folder)


def _with_backups(folder: Path) -> list[str]:
    with redis_server(folder) as registry:
        options = _options(1, "select,disk_backups,restarts,key_rotation", registry)
        return _checked_run(SequenceSystem(NAME, folder, options), folder)


def _verifying_itself(folder: Path) -> list[str]:
    """Run a cluster with continuous verification, whose etcd needs a password and has a member that is down.

    The cluster deletes the traces that it has verified, so its own verdict takes the place of the harness's.
    """
    with etcd_server(folder) as server:
        lock_etcd(server.endpoints[0])
        endpoints = (f"http://127.0.0.1:{free_ports(1)[0]}", *server.endpoints)
        registry = replace(server, endpoints=endpoints, username=USER, password=PASSWORD)
        options = _options(3, "conditions,concurrency", registry, trace={"verify_every_s": 1800, "share": 1})
        system = SequenceSystem(NAME, folder, options)
        return list(asyncio.run(record(system, default_scenario(system), RunPaths(folder / "run"))).problems)


def _options(nodes: int, features: str, registry: EtcdSettings | RedisSettings, **sections: object) -> dict[str, str]:
    backend = "etcd" if isinstance(registry, EtcdSettings) else "redis"
    given = {name: value for name, value in asdict(registry).items() if value}
    config = msgspec.json.encode({"registry": {"backend": backend, backend: given}, **sections}, enc_hook=str)
    return {"nodes": str(nodes), "features": features, "steps": "200", "config": config.decode()}


def _checked_run(system: SequenceSystem, folder: Path) -> list[str]:
    verdict = asyncio.run(run(system, default_scenario(system), RunPaths(folder / "run")))
    return [] if verdict.status == "accepted" else [verdict.status, *findings(verdict), *verdict.reasons]


@pytest.mark.deep
@pytest.mark.parametrize("run_in", [_with_certificates, _with_workers, _with_backups, _verifying_itself])
def test_a_sequence_has_no_finding(run_in: Callable[[Path], list[str]], tmp_path: Path) -> None:
    assert run_in(tmp_path) == []
