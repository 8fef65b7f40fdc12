"""Amberio's plug-in: all that the harness knows about its configuration, APIs, slots and trace events.

`system.py` starts its nodes, `scenario.py` has its tables of a scenario, and `suite.py` its workloads. Scenarios,
generated `sequences` and incidents (in `targets`) drive a cluster through `deployment`, `operators` and `client`.
"""

from typing import Final

MANIFEST_NAME: Final = "spec/register/manifest.toml"
"""The manifest of its traces as run.json names it: relative, so that a run can be checked on another machine."""
MEMBERSHIP_MANIFEST_NAME: Final = "spec/membership/manifest.toml"
"""The same for a run in which the membership changes."""
CACHE_MANIFEST_NAME: Final = "spec/cache/manifest.toml"
"""The same for a run of shared buckets."""
