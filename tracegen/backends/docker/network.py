"""The private network of a run, with fixed addresses and no access to the outside."""

import ipaddress
import random
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from tracegen.backends.docker.engine import RunLabel, engine_errors
from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from docker import DockerClient

POOL: Final = ipaddress.ip_network("10.213.0.0/16")
TRIES: Final = 40
ORIGIN: Final = 9
FIRST_NODE: Final = 11


@dataclass(frozen=True)
class Subnet:
    """The name and address range of a run's Docker network. `gateway` is the harness's own address in it."""

    name: str
    subnet: ipaddress.IPv4Network

    @property
    def gateway(self) -> str:
        return str(self.subnet[1])

    @property
    def origin(self) -> str:
        return str(self.subnet[ORIGIN])

    def node(self, number: int) -> str:
        """Return the IP address of the node with this number. Nodes are numbered from 0."""
        return str(self.subnet[FIRST_NODE + number])


def make_network(client: "DockerClient", mark: RunLabel) -> Subnet:
    """Create a run's private Docker network on a random free /24 subnet of `POOL`, with the labels of `mark`.

    Raises:
        HarnessError: No free subnet was found, or Docker refused the request.
    """
    from docker.errors import APIError
    from docker.types import IPAMConfig, IPAMPool

    name = mark.name("net")
    subnets = random.SystemRandom().sample(list(POOL.subnets(new_prefix=24)), TRIES)
    refused = ""
    for subnet in subnets:
        assert isinstance(subnet, ipaddress.IPv4Network)
        pool = IPAMPool(subnet=str(subnet), gateway=str(subnet[1]))
        with engine_errors():
            try:
                client.api.create_network(
                    name, driver="bridge", internal=True, labels=mark.labels, ipam=IPAMConfig(pool_configs=[pool])
                )
            except APIError as error:
                if "overlap" not in str(error.explanation).lower():
                    raise
                refused = str(error.explanation)
                continue
        return Subnet(name, subnet)
    raise HarnessError(f"there is no free network in {POOL} ({refused}); remove what runs left there: tracegen clean")
