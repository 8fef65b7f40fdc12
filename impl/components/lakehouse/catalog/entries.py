"""What the catalog stores about a warehouse, a namespace, a table or a view, and how these are named. Pure."""

import re
from typing import Annotated, Final, Literal
from urllib.parse import quote, unquote

import msgspec

from impl.access.iam.sessions import IamSession
from impl.access.principal import Bindings
from impl.base.model import Attributes
from impl.components.lakehouse.catalog.errors import CatalogError

SEPARATOR: Final = "\x1f"
LEVELS_MAX: Final = 16
ENCODED_CHARS_MAX: Final = 700
_UNSAFE: Final = re.compile(r"[\x00-\x1f\x7f/\\*?$%#~]|^\.|^_(?=filtered$)")

Name = tuple[str, ...]
"""The levels of a namespace, followed by the name of a table or view if it means one. () is the warehouse."""
EntryKind = Literal["namespace", "table", "view", "staged"]
Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]


class Document(msgspec.Struct, frozen=True, rename="kebab", forbid_unknown_fields=True):
    """JSON of our own endpoints. A misspelt field is refused, as ignoring it could lift a restriction."""


class DataFilter(Document, frozen=True):
    """These principals see only these `columns`, of the rows that match.

    `field_ids` are those of all columns when the filter was made: a name must not come to mean another column.
    `principal_ids` are the unique ids of the users that it names, so that a rename does not lift it.
    """

    id: str
    principals: tuple[str, ...]
    columns: tuple[str, ...]
    row_filter: str
    field_ids: dict[str, int]
    principal_ids: tuple[str, ...] = ()


class MaintenancePlan(Document, frozen=True):
    """What maintenance does; a step is left out if its field is null."""

    compact_below_bytes: Count | None = None
    expire_after_s: Count | None = None
    keep_snapshots: Count = 1
    orphans_after_s: Count | None = None


class MaintenanceSchedule(Document, frozen=True):
    """Maintenance that runs by itself, with the current rights of the `key` that asked for it."""

    plan: MaintenancePlan
    every_s: int
    key: IamSession
    due_ms: int = 0


class CatalogEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of one register.

    Of a table or view: `location` is the directory of its files. It `is_managed` if the server or the bucket's owner
    chose that; only then does a right to the table imply a right to what is there. A staged table has nothing else.
    `creation_id` distinguishes it from earlier and later ones of the same name and location.
    Of a namespace: `members` counts its tables and views. Of the warehouse: the catalog lends the rights of
    `storage_key`. `roles` has the principals of each role, apart from `policy`, so that neither replaces the other.
    `bindings` are those of each role, and under "" those of `policy`.
    """

    kind: EntryKind
    metadata_location: str = ""
    location: str = ""
    is_managed: bool = False
    creation_id: str = ""
    filters: tuple[DataFilter, ...] = ()
    schedule: MaintenanceSchedule | None = None

    properties: dict[str, str] = {}
    members: int = 0
    members_max: int | None = None
    location_prefix: str = ""
    storage_key: IamSession | None = None

    policy: str = ""
    roles: dict[str, tuple[str, ...]] = {}
    bindings: dict[str, Bindings] = {}
    tags: dict[str, str] = {}

    @property
    def summary(self) -> Attributes:
        """What a listing shows of it."""
        due = () if self.schedule is None else (("due-ms", str(self.schedule.due_ms)),)
        return (("kind", self.kind), ("location", self.location), ("metadata", self.metadata_location), *due)


BLANK: Final = CatalogEntry("namespace")
"""Stands for a level that has no register: namespaces need no parent."""


def checked(name: Name) -> Name:
    """A name that a client gave. Raises CatalogError."""
    if not name or not all(name) or any(SEPARATOR in level for level in name):
        raise CatalogError(f"{dotted(name)[:200]!r} is not a name: no level may be empty or contain U+001F")
    if len(name) > LEVELS_MAX or len(encoded(name)) > ENCODED_CHARS_MAX:
        raise CatalogError(f"a name has at most {LEVELS_MAX} levels, and {ENCODED_CHARS_MAX} characters in a URL")
    return name


def dotted(name: Name) -> str:
    """A name as people write it."""
    return ".".join(name)


def encoded(name: Name) -> str:
    """A name in a register's path. The separator sorts first, so descendants follow their ancestor directly."""
    return "!".join(quote(level, safe="") for level in name)


def decoded(text: str) -> Name:
    """The inverse of `encoded`."""
    return tuple(map(unquote, text.split("!")))


def slashed(name: Name) -> str:
    """A name in ARNs and object keys. What has a meaning there is escaped, so that no name can pass for another."""
    return "/".join(_UNSAFE.sub(lambda found: f"~{ord(found[0]):02x}", level) for level in name)


def is_within(location: str, directory: str) -> bool:
    """Is this the directory, or something below it?"""
    return f"{location}/".startswith(f"{directory}/")
