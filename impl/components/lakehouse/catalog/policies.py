"""The catalog's actions and roles, and how the policies of the levels of a name combine. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.access.iam.bindings import bound
from impl.access.policy import Policy
from impl.access.policy.parser import parse_attached
from impl.access.policy.statements import DENY
from impl.access.principal import Bindings
from impl.base.memoize import memoize
from impl.components.lakehouse.catalog.entries import CatalogEntry, EntryKind, Name, dotted, slashed

ARN: Final = "arn:aws:iceberg:::"
_BY_S3: Final = {
    "s3:ListBucket": "ListNamespaces",
    "s3:GetObject": "LoadNamespace ListTables ListViews LoadTable LoadView GetTags",
    "s3:PutObject": "CreateNamespace UpdateNamespace CreateTable UpdateTable CreateView UpdateView",
    "s3:DeleteObject": "DropNamespace DropTable DropView RenameTable RenameView MaintainTable",
    "s3:GetBucketPolicy": "GetPolicy",
    "s3:PutBucketPolicy": "PutPolicy PutTags PutDataFilter PutLimits",
}
S3_ACTION: Final = {action: by for by, actions in _BY_S3.items() for action in actions.split()}
"""The S3 permission that stands for each catalog action (named without `iceberg:`) if the catalog has no policy."""
READING: Final = ("ListNamespaces", *_BY_S3["s3:GetObject"].split())
ROLES: Final = {
    "CatalogAdmin": tuple(S3_ACTION),
    "NamespaceOwner": tuple(action for action in S3_ACTION if action != "PutLimits"),
    "TableWriter": (*READING, "CreateTable", "UpdateTable", "CreateView", "UpdateView"),
    "TableReader": READING,
}


def actions_on(kind: EntryKind) -> list[str]:
    """Return the actions that can be taken on an existing table, or on an existing view."""
    endings = kind.title(), "Policy", "Tags", "DataFilter"
    return [action for action in S3_ACTION if action.endswith(endings) and not action.startswith("Create")]


def ends_denial(level: CatalogEntry, kind: EntryKind, old_arn: str, new_arn: str | None, keeps_tags: bool) -> bool:
    """Return whether a denial in a level's policy may apply to a table or view before a rename, and not afterwards.

    Args:
        new_arn: The ARN after the rename, or None if the new name is not below the level.
        keeps_tags: Whether the table has the same tags under both names, including the inherited ones.
    """
    if not level.policy:
        return False
    policy = bound(parse, level.policy, "the policy", level.bindings.get("", ()))
    for each in (each for action in actions_on(kind) for each in policy.about(f"iceberg:{action}")):
        has_variables = any("${" in pattern for pattern in each.resources.patterns)
        if each.effect is DENY and (has_variables or each.resources.has(old_arn, {})):
            tests_tags = any(key.lower().startswith("aws:resourcetag/") for key in each.keys)
            if new_arn is None or not each.resources.has(new_arn, {}) or (tests_tags and not keeps_tags):
                return True
    return False


def arn_of(warehouse: str, name: Name) -> str:
    """Return the ARN of a namespace, table or view, or of the warehouse itself if `name` is empty."""
    return ARN + slashed((warehouse, *name))


def parse(document: str, label: str, is_stored: bool = False, *, warehouse: str = "") -> Policy:
    """Parse the JSON policy of a warehouse, namespace, table or view. `label` names the policy in messages.

    Raises MalformedPolicy if the document is not valid, or names an ARN outside `warehouse`.
    """
    return parse_attached(document, label, ARN + warehouse, [f"iceberg:{action}" for action in S3_ACTION], is_stored)


def of_role(role: str, principals: Sequence[str], effect: str = "Allow") -> str:
    """Return the JSON policy document that applies `effect` to all actions of a role, for the given principals."""
    actions = [f"iceberg:{action}" for action in ROLES[role]]
    statement = {"Sid": role, "Effect": effect, "Principal": {"AWS": principals}, "Action": actions, "Resource": "*"}
    return msgspec.json.encode({"Statement": [statement]}).decode()


def documents(name: Name, levels: Sequence[CatalogEntry]) -> Iterator[tuple[str, str, Bindings]]:
    """Yield the policies that apply to a name, including those that stand for roles, from the warehouse down.

    `levels` holds the entries from the warehouse down to the name. Each result consists of the level's display name,
    the JSON document, and the bindings of its principals.
    """
    for depth, entry in enumerate(levels):
        level = dotted(name[:depth]) or "the warehouse"
        if entry.policy:
            yield level, entry.policy, entry.bindings.get("", ())
        for role, principals in entry.roles.items():
            yield level, of_role(role, principals), entry.bindings.get(role, ())


@memoize()
def combined(applying: tuple[tuple[str, str, Bindings], ...]) -> Policy | None:
    """Merge the policies that `documents` yields into one policy, or return None if they have no statements.

    A denial at any level therefore decides. A policy that cannot be parsed denies everything.
    """
    statements = [
        replace(statement, label=f"{statement.label} (on {level})")
        for level, document, bindings in applying
        for statement in bound(parse, document, level, bindings).statements
    ]
    return Policy("the catalog's policies", statements) if statements else None
