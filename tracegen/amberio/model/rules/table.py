"""The lists of the model's background jobs and `read_back` functions. Importing this module registers all rules."""

from typing import Final

from tracegen.amberio.model.request import Job, ReadBack
from tracegen.amberio.model.rules import (
    browsers,
    buckets,
    catalog,
    deliveries,
    exclusive,
    forgeries,
    grpc,
    iceberg,
    invalid,
    lifecycle,
    lifecycle_preview,
    limits,
    listing,
    native,
    nodes,
    objects,
    operator,
    origins,
    recovery,
    select,
    shared,
    sharing,
    tiers,
    uploads,
    volumes,
)
from tracegen.amberio.model.rules.iam import accounts, entities, sessions

MODULES: Final = (
    exclusive,  # first, so that a late shipment has no time to arrive
    accounts,
    entities,
    sessions,
    buckets,
    listing,
    objects,
    uploads,
    select,
    invalid,
    lifecycle_preview,
    limits,
    volumes,
    native,
    grpc,
    browsers,
    forgeries,
    deliveries,
    lifecycle,
    tiers,
    origins,
    shared,
    recovery,
    catalog,
    iceberg,
    sharing,
    nodes,
    operator,
)
JOBS: Final[list[Job]] = [each.run_job for each in MODULES if hasattr(each, "run_job")]
READ_BACKS: Final[list[ReadBack]] = [each.read_back for each in MODULES if hasattr(each, "read_back")]
