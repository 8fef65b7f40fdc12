"""The services of the composition root over a node double, for the tests of the APIs."""

import atexit

import msgspec

from impl.access.credentials import Credentials, KeyRing
from impl.config.file import settings_of
from impl.environment import Clock, RealClock, RealRandom
from impl.node.interface import ObjectNode
from impl.server.services import Services
from impl.workers.pool import WorkerPool

_NODE = {"node_id": "n1", "bind_addr": "127.0.0.1:8080", "disks": [{"path": "/unused"}]}
SETTINGS = settings_of(
    {"initial_cluster": {"nodes": [_NODE]}, "auth": {"cluster_secret": "a-secret-for-tests"}}, {}, ""
)
WORKERS = WorkerPool(4, 512 * 2**20, timeout_s=240)
"""Shared by all tests, as a worker takes seconds to import pyiceberg."""
atexit.register(WORKERS.terminate)


def services_over(
    node: ObjectNode, keys: Credentials | None = None, clock: Clock | None = None, **sections: object
) -> Services:
    """The services with these access keys, and with default settings except for these `sections`."""
    return Services(
        node,
        msgspec.structs.replace(SETTINGS, **sections),
        clock=clock or RealClock(),
        random=RealRandom(),
        access_keys=KeyRing(keys),
        workers=WORKERS,
        spool_directory=None,
    )
