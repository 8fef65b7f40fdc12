"""Amberio's plug-in: all that the harness knows about its configuration, APIs, slots and trace events.

`system.py` is the plug-in itself, and README.md is a map of the parts. The rest of `tracegen` never imports this
package, but finds its systems and commands through the entry points in pyproject.toml.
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
TEST_FILE: Final = "test_sequence.py"
"""The file in a run's directory that repeats a failed sequence of the reference model."""
