"""Master keys for tests."""

from impl.config.storage import KeySettings
from impl.keys.cluster_keys import ClusterKeys, KeyRegisters
from impl.keys.master import MasterKeys


def keys_of(node: KeyRegisters, *secrets: str) -> ClusterKeys:
    """Return cluster keys with `secrets` as the versions of the default master key, newest first.

    Without secrets, a fixed test key is used.
    """
    return ClusterKeys(node, MasterKeys([KeySettings(secret=secret) for secret in secrets or ("a test key",)]))
