"""Directories of a bucket that are closed to certain callers, whatever any policy or ACL grants. Pure.

The Iceberg catalog closes the files of a table in this way to the readers whom a data filter restricts. Restrictions
are stored with their bucket, so that every API checks them without another read.
"""

from collections.abc import Collection
from typing import Final

import msgspec

from impl.access.policy_conditions import Context
from impl.access.principal import Principal

LISTINGS: Final = frozenset({"s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads"})
PASSING_ON: Final = frozenset({"s3:PutBucketPolicy", "s3:PutBucketAcl", "s3:PutReplicationConfiguration"})
"""The actions with which a caller could give the closed objects to another identity, or copy them to another bucket."""


class Restriction(msgspec.Struct, frozen=True):
    """The denial of all actions on some keys of a bucket, of listings that could show these keys, and of PASSING_ON.

    Attributes:
        table: The id of the table whose files these are.
        id: The id of the table's data filter.
        principals: The names and unique ids of the callers to whom the filter applies (see `is_among`).
        prefixes: The closed directories, each with a final slash.
    """

    table: str
    id: str
    principals: tuple[str, ...]
    prefixes: tuple[str, ...]

    def covers(self, action: str, key: str | None, parameters: Context) -> bool:
        """Return whether an action reaches the closed keys. `parameters` has the prefix and delimiter of a listing."""
        if key is not None:
            return key.startswith(self.prefixes)
        if action not in LISTINGS:
            return action in PASSING_ON
        prefix, delimiter = (str(parameters.get(name) or "") for name in ("s3:prefix", "s3:delimiter"))
        return prefix.startswith(self.prefixes) or any(
            each.startswith(prefix) and not (delimiter and delimiter in each.removeprefix(prefix))
            for each in self.prefixes
        )


def is_among(principal: Principal, names: Collection[str]) -> bool:
    """Return whether a restriction of the principals `names` applies to a caller.

    Every restriction applies to an anonymous caller, because anybody can leave out their credentials.
    """
    own = {"*", *principal.names, *principal.account_names}
    return not principal.names or not own.isdisjoint(names)
