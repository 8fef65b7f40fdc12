"""The services of the composition root over a node double, for the tests of the APIs."""

import atexit
from functools import partial
from unittest.mock import Mock

import msgspec

from impl.access.credentials import Credentials, KeyRing
from impl.api.iam.issuer_client import fetch_from_issuer
from impl.base.environment import Clock, RealClock, RealRandom
from impl.job_processes.pool import WorkerPool
from impl.keys.cluster_keys import ClusterKeys
from impl.node.tests.rig import SETTINGS
from impl.origin.definition.interface import TieredNode
from impl.server.components import COMPONENTS, lender, s3_operations
from impl.server.services import Services, master_keys
from impl.services.recovery.guards import NoCheckpoint

WORKERS = WorkerPool(4, 512 * 2**20, timeout_s=240)
"""The worker pool that all tests share, because a worker takes seconds to import pyiceberg."""
atexit.register(WORKERS.terminate)


def services_over(
    node: TieredNode, keys: Credentials | None = None, clock: Clock | None = None, **sections: object
) -> Services:
    """Return the server's services over a node, with default settings except for the given `sections`."""
    settings = msgspec.structs.replace(SETTINGS, **sections)
    return Services(
        node,
        Mock(spec=()),  # no bucket has an origin
        settings,
        keys=ClusterKeys(node, master_keys(settings)),
        guards=NoCheckpoint(),
        clock=clock or RealClock(),
        random=RealRandom(),
        access_keys=KeyRing(keys),
        reload_trouble=lambda: None,
        s3_operations=s3_operations(COMPONENTS, WORKERS),
        lender=partial(lender, COMPONENTS, settings, WORKERS),
        issuer_client=fetch_from_issuer,
        spool_directory=None,
    )
