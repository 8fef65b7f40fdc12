"""The archive settings of a scenario: its kind, which paths are archived and when, and options for the nodes.

The section `[archive]` of a scenario file uses the same names as the nodes' configuration.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from tracegen.core.reading import TableReader

KINDS: Final = ("none", "s3", "directory")
MODES: Final = ("none", "write_through", "write_back")
BYTES_MAX: Final = 2**50
RULES_MAX: Final = 64
HOLDS_MAX: Final = 1000
REQUEST_LIFETIME_S_MAX: Final = 900.0
"""S3 accepts a request for this long after it was signed."""
REFUSED_AGAIN_S: Final = 2.0
"""How soon nodes retry what the archive refused. The audit at the end of a run waits for it."""
OF_THE_HARNESS: Final = ("archive_type", "s3", "directory", "key_prefix")
"""Keys of the nodes' configuration that the harness sets itself."""

IMPORT_PAGE: Final = 4
"""How many objects nodes import at a time: few, so that clients come upon those that are not imported yet."""
KEY_PREFIX: Final = "cluster/"
"""The prefix of all keys in the archive. Nodes must not assume that the whole bucket is theirs."""

Knob = str | int | float | bool


@dataclass(frozen=True)
class ModeRule:
    """Paths that begin with `prefix` have `mode`. If several rules match, the longest prefix wins."""

    prefix: str
    mode: str


@dataclass(frozen=True)
class ArchiveShape:
    """`mode` applies to all paths that match no rule.

    - `lag_bytes_max`: how many bytes may wait on a node to be shipped. 0: the server's default.
    - `evict_above_bytes`: the size of a node's parts above which it evicts some. 0: the server's default.
    - `request_lifetime_s`: how long after it was sent a request can still take effect. Nodes are configured with it,
      and the archive refuses older requests, as S3 does by their signature.
    - `holds`: how many keys have an object in the archive from before the cluster, which then imports them.
    - `settings`: further options for the section `archive` of the nodes' configuration, passed on unchanged.
    """

    kind: str = "none"
    mode: str = "none"
    rules: tuple[ModeRule, ...] = ()
    lag_bytes_max: int = 0
    evict_above_bytes: int = 0
    request_lifetime_s: float = 5.0
    holds: int = 0
    settings: Mapping[str, Knob] = field(default_factory=dict)

    @property
    def is_there(self) -> bool:
        return self.kind != "none"

    def mode_of(self, path: str) -> str:
        """The archive mode of this path."""
        matching = [rule for rule in self.rules if path.startswith(rule.prefix)]
        return max(matching, key=lambda rule: len(rule.prefix)).mode if matching else self.mode

    def node_config(self, place: Mapping[str, object]) -> dict[str, object]:
        """The section `archive` of a node's configuration; `place` has the archive's address as the node reaches it."""
        config: dict[str, object] = {"archive_type": self.kind, "mode": self.mode, "key_prefix": KEY_PREFIX, **place}
        if self.rules:
            config["rules"] = [{"prefix": rule.prefix, "mode": rule.mode} for rule in self.rules]
        if self.lag_bytes_max:
            config["lag_bytes_max"] = self.lag_bytes_max
        if self.evict_above_bytes:
            config["evict_above_bytes"] = self.evict_above_bytes
        times = {"request_lifetime_s": self.request_lifetime_s, "refused_again_s": REFUSED_AGAIN_S}
        return config | times | dict(self.settings)

    def sections(self, place: Mapping[str, object]) -> dict[str, object]:
        """All sections of a node's configuration that are about the archive."""
        scan = {"enabled": self.holds > 0, "page_size": IMPORT_PAGE}
        return {"archive": self.node_config(place), "init_scan": scan}


NO_ARCHIVE: Final = ArchiveShape()


def read_archive(reader: TableReader, key_prefix: str) -> ArchiveShape:
    """Read the section `[archive]`. The reader collects errors. All keys of the scenario begin with `key_prefix`."""
    usual = ArchiveShape()
    kind = reader.choice("kind", usual.kind, KINDS)
    if kind == "none":
        for key in reader.keys:
            if key != "kind":
                reader.fault(key, "does nothing without an archive", 'leave it out, or use kind = "s3"')
        return NO_ARCHIVE
    rules = tuple(_rule(entry, key_prefix) for entry in reader.tables("rules"))
    if len(rules) > RULES_MAX:
        reader.fault("rules", f"has {len(rules)} rules", f"use {RULES_MAX} at most")
    mode = reader.choice("mode", "none" if rules else None, MODES)
    is_set = reader.has("mode") or rules
    if is_set and mode == "none" and all(rule.mode == "none" for rule in rules):
        reader.fault("mode", "is 'none'", "nothing would go to the archive: use write_through or write_back, or a rule")
    shape = ArchiveShape(
        kind=kind,
        mode=mode,
        rules=rules,
        lag_bytes_max=reader.integer("lag_bytes_max", usual.lag_bytes_max, 0, BYTES_MAX),
        evict_above_bytes=reader.integer("evict_above_bytes", usual.evict_above_bytes, 0, BYTES_MAX),
        request_lifetime_s=reader.number("request_lifetime_s", usual.request_lifetime_s, 0.1, REQUEST_LIFETIME_S_MAX),
        holds=reader.integer("holds", usual.holds, 0, HOLDS_MAX),
        settings=_settings(reader.table("settings")),
    )
    reader.finish()
    return shape


def _rule(reader: TableReader, key_prefix: str) -> ModeRule:
    prefix = reader.text("prefix")
    if prefix and not prefix.startswith(key_prefix) and not key_prefix.startswith(prefix):
        reader.fault("prefix", f"is {prefix!r}", f"no key begins so: they all begin with {key_prefix!r}")
    rule = ModeRule(prefix, reader.choice("mode", None, MODES))
    reader.finish()
    return rule


_NAME: Final = re.compile("[a-z][a-z0-9_]*")
_FIELDS: Final = ("mode", "rules", "lag_bytes_max", "evict_above_bytes", "request_lifetime_s", "holds")


def _settings(reader: TableReader) -> dict[str, Knob]:
    """Server options that the harness does not know. The server checks them when it starts."""
    found: dict[str, Knob] = {}
    for key in reader.keys:
        if key in _FIELDS:
            reader.fault(key, "has a key of its own", f"set {key} in [archive]")
        elif key in OF_THE_HARNESS:
            reader.fault(key, "is set by the harness", "leave it out; use archive.kind")
        elif not _NAME.fullmatch(key):
            reader.fault(key, "is no name of a setting", "use lower-case letters, digits and _")
        else:
            found[key] = reader.knob(key)
    return found
