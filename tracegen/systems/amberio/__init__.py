"""What the harness knows about Amberio from outside: its configuration, URLs, headers, slots and trace events.

`system` is its plug-in. For scenarios, `process_cluster` and `docker_cluster` start it, `workload` has its clients, and
`watch`, `archive`, `convergence` and `discarded` check what it did. Nothing here imports the server.
docs/internals/decisions.md, 9, lists what else is about Amberio.
"""

from typing import Final

MANIFEST_NAME: Final = "spec/register/manifest.toml"
"""The manifest of its traces as run.json names it: relative, so that a run can be judged on another machine."""
MEMBERSHIP_MANIFEST_NAME: Final = "spec/membership/manifest.toml"
"""The same for a run in which the membership changes."""
