"""`drain` and `undrain`: ask a running node to take no new work, and wait until it has finished what it had."""

import os
import time
from pathlib import Path
from typing import Final

import msgspec

from impl.api.internal.membership import DRAIN, DrainRequest, DrainResponse
from impl.cluster.secret import Secret
from impl.config.file import load
from impl.config.tls import peer_context
from impl.environment import RealClock
from impl.errors import ConfigError
from impl.host.progress import progress
from impl.server.asking import ask

LOOK_S: Final = 0.2


def set_draining(config: Path, node_id: str, *, wanted: bool, wait_s: float, as_json: bool) -> int:
    """Run the command, and return the exit code. Raises AmberioError."""
    settings = load(config, os.environ)
    address = settings.node(node_id).peer_addr
    secret, clock = Secret(settings.auth.cluster_secret), RealClock()
    tls = peer_context(settings.peer_tls, is_server=False) if settings.peer_tls is not None else None

    def request(method: str, body: bytes = b"") -> DrainResponse:
        try:
            return msgspec.json.decode(ask(address, method, DRAIN, secret, tls, body), type=DrainResponse)
        except msgspec.DecodeError as error:
            raise ConfigError(f"{address} answered what cannot be read: {error}; check its version") from None

    with progress(f"waiting for {node_id}") as shown:
        found = request("GET")
        if found.node_id != node_id:
            raise ConfigError(f"{address} is node {found.node_id}, not {node_id}; check its advertise_addr")
        response = request("POST", msgspec.json.encode(DrainRequest(wanted)))
        end_s = clock.monotonic_s() + wait_s
        while wanted and response.requests and clock.monotonic_s() < end_s:
            shown.update(f"{node_id}: {response.requests} requests under way")
            time.sleep(LOOK_S)
            response = request("GET")
    print(msgspec.json.encode(response).decode() if as_json else _summary(response))
    return 1 if wanted and response.requests else 0


def _summary(answer: DrainResponse) -> str:
    if not answer.draining:
        return f"{answer.node_id}: gets work again"
    if answer.requests:
        return f"{answer.node_id}: drains, and {answer.requests} requests are still under way; ask again, or stop it"
    return f"{answer.node_id}: drains, and nothing is under way; it can be stopped, or undrained"
