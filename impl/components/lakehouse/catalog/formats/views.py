"""Creates view metadata, and applies commits to it (Iceberg View Spec). pyiceberg has the model, but no updates."""

import copy
import uuid
from typing import Final

from pyiceberg.view.metadata import ViewMetadata

from impl.components.lakehouse.catalog.errors import CatalogError, CommitFailed, IllegalArgument
from impl.components.lakehouse.catalog.formats.tables import Json, TableChange, numbered, refusing

LAST_ADDED: Final = -1
VERSIONS_KEPT: Final = 10
"""The number of versions that a view retains, unless it sets the property `version.history.num-entries`."""


def parsed(metadata: Json) -> ViewMetadata:
    """Convert decoded view metadata to pyiceberg's model. Raises CatalogError if the metadata is not valid."""
    with refusing("Invalid view"):
        return ViewMetadata.model_validate(metadata)


def created(body: Json, location: str, unique: uuid.UUID, now_ms: int) -> Json:
    """Return the first metadata of a view with the UUID `unique`, from the body of the request that creates it.

    Raises CatalogError if the request is not valid.
    """
    empty: Json = {"view-uuid": str(unique), "format-version": 1, "location": location}
    empty |= {"properties": body.get("properties") or {}, "schemas": [], "versions": [], "version-log": []}
    with refusing("Cannot create the view"):
        updates: list[Json] = [
            {"action": "add-schema", "schema": body["schema"] | {"schema-id": 0}},
            {"action": "add-view-version", "view-version": body["view-version"] | {"schema-id": LAST_ADDED}},
            {"action": "set-current-view-version", "view-version-id": LAST_ADDED},
        ]
    return committed(TableChange([], updates), empty, "", now_ms)


def committed(change: TableChange, base: Json, base_location: str, now_ms: int) -> Json:
    """Return the view metadata that results from applying a commit to `base`. `base_location` is not used.

    Raises:
        CommitFailed: The view does not have the UUID that the commit requires.
        CatalogError: The commit, or the resulting view, is not valid.
    """
    with refusing("Cannot apply the commit"):
        for requirement in change.requirements:
            if requirement["type"] != "assert-view-uuid":
                raise ValueError(f"a view has no requirement {requirement['type']}")
            if requirement["uuid"].lower() != base["view-uuid"].lower():
                raise CommitFailed(f"Requirement failed: view UUID does not match: {base['view-uuid']}")
        builder = _Builder(base, now_ms)
        for update in change.updates:
            builder.apply(update)
        builder.expire_versions()
    parsed(builder.view)
    return builder.view


class _Builder:
    def __init__(self, base: Json, now_ms: int) -> None:
        self.view: Json = {"properties": {}} | copy.deepcopy(base)
        self._now_ms = now_ms
        self._schema_ids: dict[int, int] = {}
        self._version_ids: dict[int, int] = {}
        self._added_ms: dict[int, int] = {}

    def apply(self, update: Json) -> None:
        view = self.view
        match update["action"]:
            case "assign-uuid" if update["uuid"] == view["view-uuid"]:
                pass
            case "upgrade-format-version":
                view["format-version"] = update["format-version"]
            case "set-location":
                view["location"] = update["location"]
            case "set-properties":
                view["properties"] |= update["updates"]
            case "remove-properties":
                view["properties"] = {k: v for k, v in view["properties"].items() if k not in update["removals"]}
            case "add-schema":
                self._schema_ids[LAST_ADDED] = numbered(view["schemas"], update["schema"], "schema-id")
            case "add-view-version":
                self._add(update["view-version"])
            case "set-current-view-version":
                wanted: int = update["view-version-id"]
                self._select(self._version_ids.get(wanted, wanted))
            case other:
                raise ValueError(f"{other} cannot be applied to this view")

    def expire_versions(self) -> None:
        view = self.view
        count = max(int(view["properties"].get("version.history.num-entries", VERSIONS_KEPT)), 1)
        kept = {view["current-version-id"], *(each["version-id"] for each in view["versions"][-count:])}
        for field in ("versions", "version-log"):
            view[field] = [each for each in view[field] if each["version-id"] in kept]

    def _add(self, version: Json) -> None:
        schema_id = self._schema_ids.get(version["schema-id"], version["schema-id"])
        if all(schema["schema-id"] != schema_id for schema in self.view["schemas"]):
            raise CatalogError(f"Cannot add version with unknown schema: {schema_id}")
        dialects = [each["dialect"].lower() for each in version["representations"]]
        if len(set(dialects)) < len(dialects):
            twice = max(dialects, key=dialects.count)
            raise IllegalArgument(f"Invalid view version: Cannot add multiple queries for dialect {twice}")
        id_ = numbered(self.view["versions"], version | {"schema-id": schema_id}, "version-id")
        self._version_ids |= {LAST_ADDED: id_, version["version-id"]: id_}
        self._added_ms[id_] = version["timestamp-ms"]

    def _select(self, id_: int) -> None:
        if all(version["version-id"] != id_ for version in self.view["versions"]):
            raise CatalogError(f"Cannot set current version to unknown version: {id_}")
        if id_ != self.view.get("current-version-id"):
            self.view["current-version-id"] = id_
            self.view["version-log"].append({"version-id": id_, "timestamp-ms": self._added_ms.get(id_, self._now_ms)})
