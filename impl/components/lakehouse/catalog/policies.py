"""The catalog's actions and roles, and how the policies of the levels of a name combine. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.access.iam.bindings import bound
from impl.access.policy import Policy
from impl.access.policy.parser import parse_attached
from impl.access.principal import Bindings
from impl.base.memoize import memoize
from impl.components.lakehouse.catalog.entries import CatalogEntry, Name, dotted, slashed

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
"""Each action, without `iceberg:`, and the permission of S3 that stands for it where the catalog has no policy."""
READING: Final = ("ListNamespaces", *_BY_S3["s3:GetObject"].split())
ROLES: Final = {
    "CatalogAdmin": tuple(S3_ACTION),
    "NamespaceOwner": tuple(action for action in S3_ACTION if action != "PutLimits"),
    "TableWriter": (*READING, "CreateTable", "UpdateTable", "CreateView", "UpdateView"),
    "TableReader": READING,
}


def arn_of(warehouse: str, name: Name) -> str:
    """The ARN of a warehouse, or of something in it."""
    return ARN + slashed((warehouse, *name))


def parse(document: str, label: str, warehouse: str = "") -> Policy:
    """Parse the policy of one level. Raises MalformedPolicy, also for an ARN that is not in the `warehouse`."""
    return parse_attached(document, label, ARN + warehouse, [f"iceberg:{action}" for action in S3_ACTION])


def of_role(role: str, principals: Sequence[str], effect: str = "Allow") -> str:
    """The policy that a role binding stands for."""
    actions = [f"iceberg:{action}" for action in ROLES[role]]
    statement = {"Sid": role, "Effect": effect, "Principal": {"AWS": principals}, "Action": actions, "Resource": "*"}
    return msgspec.json.encode({"Statement": [statement]}).decode()


def documents(name: Name, levels: Sequence[CatalogEntry]) -> Iterator[tuple[str, str, Bindings]]:
    """The policies that apply to a name, from the warehouse down, each between its level and its bindings."""
    for depth, entry in enumerate(levels):
        level = dotted(name[:depth]) or "the warehouse"
        if entry.policy:
            yield level, entry.policy, entry.bindings.get("", ())
        for role, principals in entry.roles.items():
            yield level, of_role(role, principals), entry.bindings.get(role, ())


@memoize()
def combined(applying: tuple[tuple[str, str, Bindings], ...]) -> Policy | None:
    """The `documents` as one policy, so a denial at any level decides. One that is unreadable denies everything."""
    statements = [
        replace(statement, label=f"{statement.label} (on {level})")
        for level, document, bindings in applying
        for statement in bound(parse, document, level, bindings).statements
    ]
    return Policy("the catalog's policies", statements) if statements else None
