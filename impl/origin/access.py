"""Builds the parts with which a node finds and reads origins. Nothing here ships a write.

The checkpoint of the cluster's state is built on these parts. Shipping is built afterwards, because it must wait for
that checkpoint (impl/server/server.py).
"""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from impl.base.errors import OriginUnavailable
from impl.node.context import NodeContext
from impl.node.node import Node
from impl.node.register_store import RegisterStore
from impl.origin.exclusive.reading.fetcher import Fetcher
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.order.backlog import Backlogs
from impl.origin.exclusive.site import SiteRegister
from impl.origin.exclusive.tier import was_there_before
from impl.origin.node_cache import Cache, open_store
from impl.origin.remote.bucket.tree import check_root
from impl.origin.remote.connections import Origins, Unseal
from impl.origin.remote.environment import OriginEnvironment


@dataclass(frozen=True)
class OriginAccess:
    """The components with which one node finds and reads all origins."""

    context: NodeContext
    registers: RegisterStore
    node: Node
    """A node that uses only the registers, and so never waits for an origin. It stores the cluster's own records."""
    resolver: Resolver
    fetcher: Fetcher
    cache: Cache
    backlogs: Backlogs


async def open_origins(
    context: NodeContext, environment: OriginEnvironment, registers: RegisterStore, unseal: Unseal
) -> OriginAccess:
    """Build the components with which a node reads origins, and open the default origin if there is one.

    Other origins are opened at their first use. `unseal` decrypts their stored access keys.

    Raises:
        ConfigError: A setting cannot be used, such as a `cache.trace_file` that is not writable.
        OriginRefused: The default origin is a directory that contains something other than an origin.
    """
    node, requests, store = Node(context, registers), registers.requests, open_store(context)
    site, origins = SiteRegister(context, node), Origins(context, environment, node, unseal)
    was_there = origins.default is not None and await was_there_before(context, origins.default)
    if origins.default is not None and (directory := origins.default.location.directory):
        with suppress(OSError, OriginUnavailable):  # the directory may be mounted later
            check_root(Path(directory), was_there=was_there)
    resolver = Resolver(context, origins, registers.head, site, requests.leases.holds, default_was_there=was_there)
    fetcher = Fetcher(resolver)
    cache = Cache(context, node, store, origins, requests.uploads.read_budget, fetcher.fetch_range)
    return OriginAccess(context, registers, node, resolver, fetcher, cache, Backlogs(context))
