"""Builds the parts with which a node finds and reads origins. Nothing here ships a write.

The checkpoint of the cluster's state is built on these parts. Shipping is built afterwards, because it must wait for
that checkpoint (impl/server/server.py).
"""

from dataclasses import dataclass

from impl.node.context import NodeContext
from impl.node.node import Node
from impl.node.register_store import RegisterStore
from impl.origin.cache import Cache, open_store
from impl.origin.connections import Origins, Unseal
from impl.origin.environment import OriginEnvironment
from impl.origin.exclusive.backlog import Backlogs
from impl.origin.exclusive.fetcher import Fetcher
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.site import SiteRegister
from impl.origin.exclusive.tier import open_tier


@dataclass(frozen=True)
class OriginAccess:
    """One node's access to all origins."""

    context: NodeContext
    environment: OriginEnvironment
    registers: RegisterStore
    node: Node
    """The node on its plain registers, for the cluster's own records. It never waits for an origin."""
    resolver: Resolver
    fetcher: Fetcher
    cache: Cache
    backlogs: Backlogs


async def open_origins(
    context: NodeContext, environment: OriginEnvironment, registers: RegisterStore, unseal: Unseal
) -> OriginAccess:
    """Open the default origin if there is one. Other origins are opened at their first use. Raises ConfigError."""
    node, requests, store = Node(context, registers), registers.requests, open_store(context)
    site, origins = SiteRegister(context, node), Origins(context, environment, node, unseal, store)
    default = await open_tier(context, environment, site) if context.settings.archive.kind != "none" else None
    resolver = Resolver(
        context, default, registers.head, origins.client, site, requests.leases.holds, environment.limits
    )
    fetcher = Fetcher(resolver)
    cache = Cache(context, node, store, origins, requests.uploads.read_budget, fetcher.fetch_range)
    return OriginAccess(context, environment, registers, node, resolver, fetcher, cache, Backlogs(context))
