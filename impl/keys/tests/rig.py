"""Master keys for tests."""

from impl.config.storage import KeySettings
from impl.keys.cluster_keys import ClusterKeys, KeyRegisters
from impl.keys.master import MasterKeys


def keys_of(node: KeyRegisters, *secrets: str) -> ClusterKeys:
    """A node's keys with these versions of the default key, newest first; without any, with a fixed one."""
    return ClusterKeys(node, MasterKeys([KeySettings(secret=secret) for secret in secrets or ("a test key",)]))
