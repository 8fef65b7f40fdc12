"""Amberio's plug-in: all that the harness knows about its configuration, APIs, slots and trace events.

`system.py` starts its nodes, `scenario.py` has its tables of a scenario, and `suite.py` its workloads. Scenarios,
generated `sequences` and incidents (in `targets`) drive a cluster through `deployment`, `operators` and `client`.
"""

from typing import Final

MANIFEST_NAME: Final = "spec/register/manifest.toml"
"""The path of the manifest that maps Amberio's trace events to spec actions, as `run.json` records it.

The path is relative, so that a run can be checked on another machine.
"""
MEMBERSHIP_MANIFEST_NAME: Final = "spec/membership/manifest.toml"
"""The relative path of the trace manifest for runs in which the cluster's membership changes."""
CACHE_MANIFEST_NAME: Final = "spec/cache/manifest.toml"
"""The relative path of the trace manifest for runs with shared buckets, in which the cluster caches an origin."""
