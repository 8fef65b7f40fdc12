"""Interprets the table properties that concern the catalog ("Configuration" in Iceberg's manual). No I/O.

Each such property is either honoured or refused. All other properties are meant for engines, and are only stored,
except for those that would let a table's writer configure its readers.
"""

import re
from typing import Final

import msgspec

from impl.components.lakehouse.catalog.errors import CatalogError
from impl.components.lakehouse.catalog.formats import rebase
from impl.components.lakehouse.catalog.formats.tables import Json, ancestry, snapshots_of

DELETE_AFTER_COMMIT: Final = "write.metadata.delete-after-commit.enabled"
SNAPSHOT_AGE: Final = "history.expire.max-snapshot-age-ms"
SNAPSHOTS_KEPT: Final = "history.expire.min-snapshots-to-keep"
REF_AGE: Final = "history.expire.max-ref-age-ms"
DELETED_MAX: Final = 200
"""The maximum number of metadata files that one commit deletes. Maintenance removes any others as orphans."""
_COUNTS: Final = (SNAPSHOT_AGE, SNAPSHOTS_KEPT, REF_AGE, "write.metadata.previous-versions-max")
_FORMS: Final = {
    **dict.fromkeys((DELETE_AFTER_COMMIT, "gc.enabled", rebase.PROPERTY), ("(?i)true|false", "true or false")),
    **dict.fromkeys(_COUNTS, ("[0-9]{1,19}", "a number that is not negative")),
    "write.metadata.compression-codec": ("(?i)none", "none: the catalog does not compress metadata files"),
}
"""The values that the catalog can honour for each property, as a regular expression and in words."""
_CLIENT_SETTING: Final = r'(?:(?:s3|client|adls|gcs|oss|hdfs|hf|header|auth)\.|py-|write\.py-|(?:uri|token)(?:$|"))'
"""The start of the names that pyiceberg takes from a table's properties in preference to its own configuration.

With them, a writer could send a reader's requests and token to any address, or make it import a class.
"""
_IS_CLIENT_SETTING: Final = re.compile(_CLIENT_SETTING)
_MAY_BE_CLIENT_SETTING: Final = re.compile(rf'"{_CLIENT_SETTING}|\\u00'.encode())
"""Finds such a name in JSON, or an escape sequence that could spell one."""


class _Properties(msgspec.Struct, frozen=True):
    properties: msgspec.Raw = msgspec.Raw()


def check(metadata: Json, base: Json) -> None:
    """Raise CatalogError if `metadata` gives a property a value that the catalog cannot honour.

    Values that are unchanged from `base`, the previous metadata, are not checked. Settings of clients are refused.
    """
    if setting := next(filter(_IS_CLIENT_SETTING.match, metadata.get("properties", {})), None):
        raise CatalogError(f"the property {setting[:200]} would configure the table's readers; set it in your client")
    home = f"{metadata['location'].rstrip('/')}/metadata"
    forms = _FORMS | {"write.metadata.path": (f"{re.escape(home)}/?", f"{home}, where the catalog writes metadata")}
    for name, (pattern, wanted) in forms.items():
        value = _value(metadata, name)
        if value is not None and value != _value(base, name) and not re.fullmatch(pattern, value):
            raise CatalogError(f"the property {name} is {value[:200]!r}; use {wanted}")


def may_configure_clients(metadata_file: bytes) -> bool:
    """Return False if the properties in a metadata file certainly have no setting of a client, without decoding them.

    Raises msgspec.DecodeError unless the file is exactly one JSON object.
    """
    encoded = msgspec.json.decode(metadata_file, type=_Properties).properties
    return _MAY_BE_CLIENT_SETTING.search(bytes(encoded)) is not None


def without_client_settings(metadata: Json) -> Json:
    """Return metadata without the properties that `check` refuses as settings of clients.

    A metadata file can have them nevertheless, because a writer can overwrite the file in the bucket.
    """
    if not isinstance(given := metadata.get("properties"), dict):
        return metadata
    return metadata | {"properties": {k: v for k, v in given.items() if not _IS_CLIENT_SETTING.match(k)}}


def is_true(metadata: Json, name: str, default: bool) -> bool:
    """Return the value of a boolean table property, or `default` if the property is not set."""
    return default if (value := _value(metadata, name)) is None else value.lower() == "true"


def obsolete_files(base: Json, metadata: Json) -> list[str]:
    """Return the locations of the metadata files to delete after a commit has turned `base` into `metadata`.

    These are the files that have left the metadata log, up to DELETED_MAX, and only if the table enables
    DELETE_AFTER_COMMIT. A client can forge the log, so files outside the table's metadata directory are ignored.
    """
    if not is_true(metadata, DELETE_AFTER_COMMIT, False):
        return []
    before, after = ({each["metadata-file"] for each in one.get("metadata-log", ())} for one in (base, metadata))
    own = re.compile(rf"{re.escape(metadata['location'].rstrip('/'))}/metadata/[^/]{{1,200}}\.metadata\.json")
    return sorted(filter(own.fullmatch, before - after))[:DELETED_MAX]


def expired_refs(metadata: Json, now_ms: int) -> list[str]:
    """Return the names of the branches and tags whose snapshot is older than their `max-ref-age-ms`.

    The table's property supplies the default age. The branch `main` never expires.
    """
    known, default_ms = snapshots_of(metadata), int(_value(metadata, REF_AGE) or 2**63)
    return [
        name
        for name, ref in metadata.get("refs", {}).items()
        if name != "main" and now_ms - known[ref["snapshot-id"]]["timestamp-ms"] > ref.get("max-ref-age-ms", default_ms)
    ]


def expired_snapshots(metadata: Json, now_ms: int, age_ms: int, keep: int) -> list[int]:
    """Return the ids of the snapshots to remove (Iceberg Table Spec, "Snapshot Retention Policy").

    A snapshot is retained if it is younger than `age_ms`, is tagged, or is among the latest `keep` of a branch. The
    table's properties apply instead where they retain more, and a branch may have limits of its own.
    """
    age_ms = max(age_ms, int(_value(metadata, SNAPSHOT_AGE) or 0))
    keep = max(keep, int(_value(metadata, SNAPSHOTS_KEPT) or 0))
    known = snapshots_of(metadata)
    kept = {metadata.get("current-snapshot-id")}
    kept |= {id_ for id_, each in known.items() if each["timestamp-ms"] > now_ms - age_ms}
    for ref in metadata.get("refs", {}).values():
        kept.add(ref["snapshot-id"])
        for depth, each in enumerate(ancestry(metadata, ref["snapshot-id"]) if ref["type"] == "branch" else ()):
            is_young = each["timestamp-ms"] > now_ms - ref.get("max-snapshot-age-ms", age_ms)
            if is_young or depth < ref.get("min-snapshots-to-keep", keep):
                kept.add(each["snapshot-id"])
    return [id_ for id_ in known if id_ not in kept]


def _value(metadata: Json, name: str) -> str | None:
    value = metadata.get("properties", {}).get(name)
    return None if value is None else str(value)
