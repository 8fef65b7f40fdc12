"""Names for buckets and tenants on clusters that several tests share."""

import hashlib
import os
from collections import defaultdict
from itertools import count

_counters: defaultdict[str, "count[int]"] = defaultdict(count)


def unique_name(prefix: str) -> str:
    """Return a name that no other call returns, and that the current test gets again in every run.

    A bucket's name decides on which nodes its objects are, so it must not depend on chance or on earlier tests.
    """
    test = os.environ.get("PYTEST_CURRENT_TEST", "")
    return prefix + hashlib.sha256(f"{test} {next(_counters[test])}".encode()).hexdigest()[:10]
