"""`amberio drain` and `undrain`. Unlike `amberio nodes drain`, they need the configuration, but no access key."""

import time
from pathlib import Path
from typing import Final

import msgspec
import typer

from impl.api.internal.membership import DRAIN, DrainRequest, DrainResponse
from impl.base.environment import RealClock
from impl.base.errors import ConfigError
from impl.cli.declarations import AsJson, command, group
from impl.cli.http import call_internal_api
from impl.cli.nodes import Wait
from impl.cli.program import Config, LocalNode, load_settings
from impl.cluster.secret import Secret
from impl.config.tls import peer_context
from impl.host.progress import progress

POLL_S: Final = 0.2

drain_app = group()
undrain_app = group()


@command(drain_app, "drain --conf config.yaml --node n1")
def drain(
    context: typer.Context, config: Config, node: LocalNode = None, wait: Wait = 30.0, as_json: AsJson = False
) -> None:
    """Divert new work from a running node. Exits with 1 if requests are still in progress after --wait.

    The node's /_/api/v1/healthz returns 503, so that load balancers avoid it. Other nodes list it last among the
    replicas, and take over its background work. The node still serves any request, and votes until it is stopped.

    No data is moved, so its data has one replica less while the node is stopped. Draining ends with `amberio undrain`
    or a restart.
    """
    raise typer.Exit(_set_draining(context, config, node, wanted=True, wait_s=wait, as_json=as_json))


@command(undrain_app, "undrain --conf config.yaml --node n1")
def undrain(context: typer.Context, config: Config, node: LocalNode = None, as_json: AsJson = False) -> None:
    """Return a draining node to service."""
    _set_draining(context, config, node, wanted=False, wait_s=0, as_json=as_json)


def _set_draining(
    context: typer.Context, config: Path, node: str | None, *, wanted: bool, wait_s: float, as_json: bool
) -> int:
    settings = load_settings(context, config)
    node_id, address = settings.node(node).node_id, settings.node(node).peer_addr
    secret, clock = Secret(settings.auth.cluster_secret), RealClock()
    tls = peer_context(settings.peer_tls, is_server=False) if settings.peer_tls is not None else None

    def request(method: str, body: bytes = b"") -> DrainResponse:
        try:
            return msgspec.json.decode(call_internal_api(address, method, DRAIN, secret, tls, body), type=DrainResponse)
        except msgspec.DecodeError as error:
            raise ConfigError(f"{address} sent an invalid response: {error}; check its version") from None

    with progress(f"waiting for {node_id}") as shown:
        found = request("GET")
        if found.node_id != node_id:
            raise ConfigError(f"{address} is node {found.node_id}, not {node_id}; check its advertise_addr")
        response = request("POST", msgspec.json.encode(DrainRequest(wanted)))
        end_s = clock.monotonic_s() + wait_s
        while wanted and response.requests and clock.monotonic_s() < end_s:
            shown.update(f"{node_id}: {response.requests} requests in progress")
            time.sleep(POLL_S)
            response = request("GET")
    print(msgspec.json.encode(response).decode() if as_json else _summary(response))
    return 1 if wanted and response.requests else 0


def _summary(response: DrainResponse) -> str:
    if not response.draining:
        return f"{response.node_id} is back in service"
    if response.requests:
        return (
            f"{response.node_id}: draining; {response.requests} requests are still in progress; wait longer, or stop it"
        )
    return f"{response.node_id}: draining, with no request in progress; it can be stopped, or undrained"
