"""The terms of read leases, on which holders and replicas must agree. Spec: Leases.tla."""

from typing import Final

from impl.model import BUCKETS_START, CONTROL_START, UPLOADS_START

LEASE_S: Final = 1.0
"""How long a holder may rely on a read, from before it asked."""
GRANT_MS: Final = 1100
"""How long a replica waits for a holder that does not answer. The difference allows for clocks of different rates."""
LEASED: Final = (BUCKETS_START, CONTROL_START, UPLOADS_START)
"""The prefixes of the registers that are leased: many requests read them, and few change them."""
