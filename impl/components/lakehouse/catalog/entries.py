"""The catalog's entries for warehouses, namespaces, tables and views, and the encodings of their names. No I/O."""

import hashlib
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
"""A name within a warehouse: the levels of a namespace, optionally followed by the name of a table or view.

An example is ("sales", "orders"). The empty tuple names the warehouse itself.
"""
EntryKind = Literal["namespace", "table", "view", "staged"]
Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]


class Document(msgspec.Struct, frozen=True, rename="kebab", forbid_unknown_fields=True):
    """The base class of the JSON documents of Amberio's own catalog endpoints.

    Unknown fields are refused, because ignoring a misspelt field could lift a restriction.
    """


class DataFilter(Document, frozen=True):
    """A rule that restricts some principals to certain columns of a table, and to the rows that match a condition.

    Attributes:
        row_filter: A condition such as "region = 'EU'", or "" for all rows.
        field_ids: The field id of each column name when the filter was created. These ids reveal when a name has come
            to mean another column.
        principal_ids: The unique ids of the users in `principals`, so that renaming a user does not lift the filter.
    """

    id: str
    principals: tuple[str, ...]
    columns: tuple[str, ...]
    row_filter: str
    field_ids: dict[str, int]
    principal_ids: tuple[str, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        """The names and the unique ids of the principals to whom the filter applies."""
        return (*self.principals, *self.principal_ids)


class MaintenancePlan(Document, frozen=True):
    """The steps of a table's maintenance. A step is skipped if its field is None.

    Attributes:
        compact_below_bytes: Merge the data files that are smaller than this size.
        expire_after_s: Expire the snapshots that are older than this age.
        keep_snapshots: The number of latest snapshots of each branch that are kept regardless of age.
        orphans_after_s: Delete the unreferenced files that are older than this age.
    """

    compact_below_bytes: Count | None = None
    expire_after_s: Count | None = None
    keep_snapshots: Count = 1
    orphans_after_s: Count | None = None


class MaintenanceSchedule(Document, frozen=True):
    """A maintenance plan that runs every `every_s` seconds, next at the Unix time `due_ms`.

    Each run has the current rights of `key`, the access key that set up the schedule.
    """

    plan: MaintenancePlan
    every_s: int
    key: IamSession
    due_ms: int = 0


class CatalogEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """The stored state of one warehouse, namespace, table or view. Each entry is the value of one register.

    The entry of a staged table (one that awaits its first commit) only records the table's location.

    Attributes:
        location: The directory of the files of a table or view.
        is_managed: Whether the server or the bucket's owner chose `location`. Only then does a right to the table imply
            a right to the files there.
        creation_id: Distinguishes a table or view from earlier and later ones with the same name and location.
        members: The number of tables and views in a namespace.
        storage_key: In the entry of a warehouse, the access key whose rights to files the catalog lends to callers.
        roles: The principals of each role. They are kept apart from `policy`, so that neither replaces the other.
        bindings: The bindings of each role's principals, keyed by role. Those of `policy` have the key "".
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
    def id(self) -> str:
        """The id of a table or view: its creation id, or the digest of its location if it has none."""
        return self.creation_id or digest(self.location)

    @property
    def summary(self) -> Attributes:
        """The attributes that listings show: kind, location, metadata location, and when any maintenance is due."""
        due = () if self.schedule is None else (("due-ms", str(self.schedule.due_ms)),)
        return (("kind", self.kind), ("location", self.location), ("metadata", self.metadata_location), *due)


BLANK: Final = CatalogEntry("namespace")
"""An empty entry that stands for a level without a register, since a namespace's parent need not exist."""


def checked(name: Name) -> Name:
    """Validate a name from a client, and return it unchanged.

    Raises CatalogError if the name or a level is empty, a level contains U+001F, or the name is too long.
    """
    if not name or not all(name) or any(SEPARATOR in level for level in name):
        raise CatalogError(f"{dotted(name)[:200]!r} is not a name: no level may be empty or contain U+001F")
    if len(name) > LEVELS_MAX or len(encoded(name)) > ENCODED_CHARS_MAX:
        raise CatalogError(f"a name has at most {LEVELS_MAX} levels, and {ENCODED_CHARS_MAX} characters in a URL")
    return name


def dotted(name: Name) -> str:
    """Join the levels of a name with dots for display, as in "sales.orders"."""
    return ".".join(name)


def encoded(name: Name) -> str:
    """Encode a name for a register's path, by percent-encoding its levels and joining them with "!".

    The separator sorts before all other characters, so descendants directly follow their ancestor in a listing.
    """
    return "!".join(quote(level, safe="") for level in name)


def decoded(text: str) -> Name:
    """Split a name from a register's path into its levels, which is the inverse of `encoded`."""
    return tuple(map(unquote, text.split("!")))


def slashed(name: Name) -> str:
    """Join the levels of a name with slashes, for use in ARNs and object keys.

    Characters with a special meaning there are escaped, so that no name can pass for another. For example, ("a/b", "c")
    becomes "a~2fb/c".
    """
    return "/".join(_UNSAFE.sub(lambda found: f"~{ord(found[0]):02x}", level) for level in name)


def digest(*values: object) -> str:
    """Return a hash of JSON-serializable values as 32 hexadecimal digits, for use in names."""
    return hashlib.sha256(msgspec.json.encode(values)).hexdigest()[:32]


def is_within(location: str, directory: str) -> bool:
    """Return whether a location equals `directory` or lies below it. `directory` must not end with a slash."""
    return f"{location}/".startswith(f"{directory}/")
