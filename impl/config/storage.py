"""The section `storage`, and the flat keys that other servers have for it (docs/internals/engines.md)."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from impl.archive.settings import ArchiveSettings
from impl.bodies.settings import BodySettings, objection, read_bodies, read_rs
from impl.config.section import Section
from impl.config.settings import NodeSettings, StorageSettings

ENGINES: Final = ("sqlite", "memory", "files")
"""Those of impl/storage/engines.py."""
MEMORY_BYTES_MIN: Final = 16 * 1024 * 1024


def read_root(root: Section, section: Section) -> Path | None:
    """The directory below which each node without `disks` has its own."""
    flat, path = root.path("storage_root", ""), section.path("path", "")
    if flat and path and flat != path:
        root.fault("storage_root", flat, f"storage.path is {path}; give only one of them", but=True)
    return path or flat


def read_storage(root: Section, section: Section, nodes: Sequence[NodeSettings]) -> StorageSettings:
    """Read the section `storage`."""
    usual = StorageSettings()
    flat = root.choice("storage_backend", ENGINES, usual.engine)
    engine = section.choice("engine", ENGINES, flat)
    if root.has("storage_backend") and flat != engine:
        root.fault("storage_backend", flat, f"storage.engine is {engine}; give only one of them", but=True)
    if engine == "memory" and (several := [node.node_id for node in nodes if len(node.disks) > 1]):
        section.fault("engine", engine, f"{', '.join(several)} has several disks, of no use to it; give one", but=True)
    return StorageSettings(
        engine, section.integer("memory_bytes_max", usual.memory_bytes_max, low=MEMORY_BYTES_MIN, high=2**50)
    )


def read_coding(root: Section, section: Section, nodes: int, archive: ArchiveSettings) -> BodySettings:
    """Read the section `bodies`, and the other spellings of `bodies.rs`: in the section `storage`, and flat."""
    erasure = section.section("erasure")
    flat = read_rs(root, "erasure_data_blocks", "erasure_parity_blocks")
    others = [(root, "enable_erasure_coding", flat)] if root.boolean("enable_erasure_coding", False) else []
    nested = read_rs(erasure, "data_blocks", "parity_blocks")
    others += [(section, "erasure", nested)] if section.has("erasure") else []
    bodies = read_bodies(root.section("bodies"), nodes)
    for within, key, code in others:
        if "" in dict(bodies.rules):
            within.fault(key, code, "all objects have a code already; give only one", but=True)
        elif why := objection(code, nodes):
            within.fault(key, code, why)
        bodies = replace(bodies, rules=(("", code), *bodies.rules))
    for prefix in sorted({"", *dict(bodies.rules), *(rule.prefix for rule in archive.rules)}):
        if archive.evict_above_bytes and archive.mode_of(prefix) != "none" and (coded := bodies.code_of(prefix)):
            why = "shards are never evicted; replicate these paths, or do without archive.evict_above_bytes"
            root.fault("bodies", f"{coded} for {prefix or 'all paths'}", why, but=True)
    return bodies
