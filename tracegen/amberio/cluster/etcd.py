"""The commands and requests for running etcd, which real nodes use for their log tier."""

import json
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final

from tracegen.core.system import Address, program

TIMEOUT_S: Final = 2.0


def etcd_program() -> str:
    """Return the path of the `etcd` executable. Raise `HarnessError` if it is not installed."""
    return program("etcd", "etcd-server")


def member_command(name: str, data: Path, client_url: str, peer: Address, peers: Mapping[str, Address]) -> list[str]:
    """Return the command line that starts one member of an etcd cluster.

    Args:
        name: The member's name.
        data: The member's data directory.
        client_url: The URL at which the member serves clients.
        peer: The address on which the member listens for other members.
        peers: The advertised address of every member by name, including this member.
    """
    return [
        *(etcd_program(), f"--name={name}", f"--data-dir={data}"),
        *(f"--listen-client-urls={client_url}", f"--advertise-client-urls={client_url}"),
        *(f"--listen-peer-urls=http://{peer}", f"--initial-advertise-peer-urls=http://{peers[name]}"),
        f"--initial-cluster={','.join(f'{each}=http://{address}' for each, address in peers.items())}",
        *("--heartbeat-interval=100", "--election-timeout=1000", "--pre-vote"),
    ]


def ask(member: Address, target: str, request: object = None) -> bytes:
    """Send an HTTP request to an etcd member, and return the body of the response.

    The request is a POST of `request` as JSON, or a GET if `request` is None.

    Raises:
        OSError: The connection failed, or the status is not 200.
        HTTPException: The response is malformed.
    """
    with closing(HTTPConnection(*member, timeout=TIMEOUT_S)) as connection:
        connection.request(*(("GET", target) if request is None else ("POST", target, json.dumps(request))))
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(f"etcd at {member}: {response.read().decode(errors='backslashreplace')}")
        return response.read()


def status(member: Address) -> Any:
    """Return an etcd member's status as decoded JSON, with the facts that `etcdctl endpoint status` shows.

    The key "leader" is missing while the member knows no leader.

    Raises:
        OSError, HTTPException: The request failed.
    """
    return json.loads(ask(member, "/v3/maintenance/status", {}))
