"""Members of etcd, for the log of real nodes."""

import json
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final

from tracegen.core.system import Address, program

TIMEOUT_S: Final = 2.0


def etcd_program() -> str:
    """Its path. Raises HarnessError."""
    return program("etcd", "etcd-server")


def member_command(name: str, data: Path, client_url: str, peer: Address, peers: Mapping[str, Address]) -> list[str]:
    """The command of a member that listens at `client_url` and `peer`. `peers` are where members reach each other."""
    return [
        *(etcd_program(), f"--name={name}", f"--data-dir={data}"),
        *(f"--listen-client-urls={client_url}", f"--advertise-client-urls={client_url}"),
        *(f"--listen-peer-urls=http://{peer}", f"--initial-advertise-peer-urls=http://{peers[name]}"),
        f"--initial-cluster={','.join(f'{each}=http://{address}' for each, address in peers.items())}",
        *("--heartbeat-interval=100", "--election-timeout=1000", "--pre-vote"),
    ]


def ask(member: Address, target: str, request: object = None) -> bytes:
    """The body of the response to a GET, or to a POST of `request`. Raises OSError, HTTPException."""
    with closing(HTTPConnection(*member, timeout=TIMEOUT_S)) as connection:
        connection.request(*(("GET", target) if request is None else ("POST", target, json.dumps(request))))
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(f"etcd at {member}: {response.read().decode(errors='replace')}")
        return response.read()


def status(member: Address) -> Any:
    """What `etcdctl endpoint status` shows. It has no `leader` while the member knows none. Raises as `ask`."""
    return json.loads(ask(member, "/v3/maintenance/status", {}))
