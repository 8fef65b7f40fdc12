"""The settings that safety requires to be equal on all nodes (docs/tutorial/cluster.md#agreed-settings). Pure.

Nodes that differ in one refuse each other's links (impl/cluster/handshake.py), and a node serves with new values only
once the cluster has them (impl/node/startup/settings_record.py).
integration/cluster/test_agreed_settings.py gives the reason why each other setting may differ.
"""

import hashlib
import os
import re
from collections.abc import Callable, Mapping
from typing import Final

from impl.config.settings import Settings

VALUE_CHARS_MAX: Final = 120
"""A longer value is cut, and ends with a digest: all values must fit into one HTTP header."""

AGREED: Final[Mapping[str, Callable[[Settings], object]]] = {
    # which log or register decides a path, and for how long the log's data is kept
    "log.backend": lambda settings: settings.log.backend,
    "log.buckets": lambda settings: sorted(set(settings.log.buckets)),
    "log.name": lambda settings: settings.log.name,
    "log.address": lambda settings: "{}:{}".format(*settings.log.address),
    "log.url": lambda settings: _without_credentials(settings.log.url),
    "log.retention_s": lambda settings: float(settings.log.retention_s),
    "log.low_water_mark": lambda settings: "automatic" if settings.log.releases else "manual",
    # a node evicts bodies and forgets tombstones on the word of the node that has archived them
    "archive.archive_type": lambda settings: settings.archive.kind,
    "archive.s3.bucket": lambda settings: (s3 := settings.archive.s3) and s3.bucket,
    "archive.directory.path": lambda settings: (path := settings.archive.directory) and os.path.abspath(path),  # noqa: PTH100
    "archive.key_prefix": lambda settings: settings.archive.key_prefix,
    "archive.mode": lambda settings: settings.archive.mode,
    "archive.rules": lambda settings: [f"{rule.prefix}: {rule.mode}" for rule in settings.archive.rules],
    "archive.request_lifetime_s": lambda settings: float(settings.archive.request_lifetime_s),
    # a node that does not expect bodies to be in the archive alone would overwrite them there
    "archive.evict_above_bytes": lambda settings: "above 0" if settings.archive.evict_above_bytes else 0,
    "init_scan.enabled": lambda settings: settings.init_scan.enabled,
    # one node deletes by these times, and the others rely on them
    "healing.tombstone_grace_s": lambda settings: float(settings.healing.tombstone_grace_s),
    "s3.rules.lifecycle_day_s": lambda settings: float(settings.s3.rules.lifecycle_day_s),
    "encryption.rotation_grace_s": lambda settings: float(settings.encryption.rotation_grace_s),
    # behind one address, a page that one node serves without a sandbox could read the console of another
    "console.enabled": lambda settings: settings.console.enabled,
}


def agreed_values(settings: Settings) -> dict[str, str]:
    """The values of the agreed settings as short texts, by key. They contain no secrets."""
    return {key: _shortened(ascii(value_of(settings))) for key, value_of in AGREED.items()}


def _shortened(text: str) -> str:
    if len(text) <= VALUE_CHARS_MAX:
        return text
    return f"{text[:VALUE_CHARS_MAX]}... (digest {hashlib.sha256(text.encode()).hexdigest()[:16]})"


def _without_credentials(url: str) -> str:
    return re.sub("//.*@", "//", url).partition("?")[0]
