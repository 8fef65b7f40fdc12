"""Checks the principals of a data filter, which would hide nothing if they did not exist."""

import re
from typing import Final

from impl.access.iam.account import Account
from impl.access.iam.directory import Directory
from impl.access.iam.records import Role, User
from impl.access.names import account_id, names_of_account
from impl.components.lakehouse.catalog.entries import DataFilter

_ENTITY: Final = re.compile(r"arn:aws:iam::([0-9]{12}):(?:user|role)/.*", re.DOTALL)
_ACCOUNT_ID: Final = re.compile(r"(?:arn:aws:iam::)?([0-9]{12})(?::root)?")
_CANONICAL_ID: Final = re.compile(r"[0-9a-f]{64}")


async def unknown_principals(data_filter: DataFilter, directory: Directory) -> list[str]:
    """Return the principals of a filter that are not `*`, an account, or the ARN of a user or a role.

    Users and roles that all existed when the filter was made stay known. The filter follows them by their unique ids
    if they are renamed, and nothing need be hidden from them once they are deleted.
    """
    entities = {name for name in data_filter.principals if _ENTITY.fullmatch(name)}
    known = {"*", *(entities if len(entities) == len(data_filter.principal_ids) else ())}
    return [name for name in data_filter.principals if name not in known and not await _account_of(name, directory)]


async def _account_of(name: str, directory: Directory) -> Account | None:
    ids = [account_id(name.removeprefix("arn:aws:iam:::user/"))]
    if found := _ENTITY.fullmatch(name) or _ACCOUNT_ID.fullmatch(name):
        ids.insert(0, found[1])
    elif _CANONICAL_ID.fullmatch(name):
        ids.insert(0, f"{int(name, 16) % 10**12:012d}")  # as `account_id` derives it
    for id_ in ids:
        if (account := await directory.stored_account(id_)) is not None and _has(account, name):
            return account
    return None


def _has(account: Account, name: str) -> bool:
    return name in names_of_account(account.name) or bool(account.at(User, name) or account.at(Role, name))
