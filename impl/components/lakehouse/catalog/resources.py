"""Decides what a caller may do to a namespace, a table or a view, and with whose rights its files are used.

1. The evaluator of `impl/access` decides on `iceberg:` actions, with the policies and roles of all levels of the name.
2. While no level has any, the matching permission of S3 on the objects below the name is enough. S3's explicit denials
   always count.
3. A caller whom a data filter names may only read the table, and may change no access above it. The bucket closes
   the table's files to that caller (restrictions.py), also if they are reached through another table.
4. Files are used with the caller's own rights in the bucket. Only if the owner has set a storage key does a right by
   rule 1 extend to the directory of a managed table, and never beyond what that key may do. The key is not lent to a
   caller who must pay for its requests, because they would count as the owner's.
"""

import re
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

from impl.access.authorizer import not_authorized, request_of
from impl.access.evaluator import Evaluation, Protection, evaluate
from impl.access.policy import Policy
from impl.access.policy_conditions import of_tags
from impl.access.restrictions import Restriction, is_among
from impl.components.lakehouse.catalog import policies
from impl.components.lakehouse.catalog.entries import (
    BLANK,
    CatalogEntry,
    DataFilter,
    EntryKind,
    Name,
    digest,
    dotted,
    is_within,
    slashed,
)
from impl.components.lakehouse.catalog.errors import CatalogError, Forbidden, NoSuchNamespace, NoSuchTable, NoSuchView
from impl.components.lakehouse.catalog.files import Files, JobFiles, key_of
from impl.components.lakehouse.catalog.filters import unknown_principals
from impl.components.lakehouse.catalog.store import Transaction
from impl.components.lakehouse.catalog.warehouse import Warehouse

GENERATED: Final = re.compile(r".*?/[0-9a-f]{32}(?=/)")
"""Matches the directory that `Resource.new_location` has made, at the start of the location of a file in it."""


@dataclass(frozen=True)
class Resource:
    """A namespace, table or view that a caller has named, with the entries that decide the caller's access to it.

    Attributes:
        ancestors: The entries of the levels above the name, from the warehouse down.
        found: The entry that is stored under the name, or None if there is none.
    """

    warehouse: Warehouse
    kind: EntryKind
    name: Name
    ancestors: tuple[CatalogEntry, ...]
    found: CatalogEntry | None = None

    @classmethod
    async def find(cls, warehouse: Warehouse, kind: EntryKind, name: Name) -> "Resource":
        """Read the entries of a name and of all levels above it. The name need not exist, and no right is checked."""
        store = warehouse.catalog.store
        above = [await store.get(warehouse.namespace_path(name[:depth])) or BLANK for depth in range(len(name))]
        resource = cls(warehouse, kind, name, tuple(above))
        return resource.having(await store.get(resource.path))

    def having(self, entry: CatalogEntry | None) -> "Resource":
        """Return a copy of this resource that has `entry` as its stored entry."""
        return replace(self, found=entry)

    async def within(self, transaction: Transaction[CatalogEntry]) -> "Resource":
        """Return a copy of this resource with its entry read again within a transaction.

        The name may refer to another table by now, so the caller must check rights again.
        """
        return self.having(await transaction.get(self.path))

    @property
    def path(self) -> str:
        """The path of the register that stores this resource's entry."""
        return (self.warehouse.namespace_path if self.kind == "namespace" else self.warehouse.member_path)(self.name)

    @property
    def parent_path(self) -> str:
        """The path of the register of the namespace that contains this resource."""
        return self.warehouse.namespace_path(self.name[:-1])

    @property
    def label(self) -> str:
        """The resource's full name, including the warehouse, as in "lake.sales.orders"."""
        return dotted((self.warehouse.bucket.name, *self.name))

    @property
    def entry(self) -> CatalogEntry:
        """The resource's catalog entry. Raises NoSuchNamespace, NoSuchTable or NoSuchView if it does not exist."""
        if self.found is not None and self.found.kind == self.kind:
            return self.found
        if not self.name:
            return BLANK
        missing = {"namespace": NoSuchNamespace, "table": NoSuchTable, "view": NoSuchView}[self.kind]
        raise missing(f"{self.kind.title()} does not exist: {dotted(self.name)}")

    @property
    def levels(self) -> tuple[CatalogEntry, ...]:
        """The entries from the warehouse down to the resource itself, with BLANK for each missing one."""
        return (*self.ancestors, self.found or BLANK)

    @property
    def tags(self) -> dict[str, str]:
        """The resource's own tags merged with those inherited from the levels above, with keys in lower case.

        An inherited tag takes precedence. Otherwise the owner of a table could escape a denial from above.
        """
        return {key.lower(): value for entry in reversed(self.levels) for key, value in entry.tags.items()}

    @cached_property
    def filters(self) -> tuple[DataFilter, ...]:
        """The table's data filters that apply to the caller. No filter applies to the bucket's owner."""
        if self.found is None or self.warehouse.is_owner:
            return ()
        return tuple(each for each in self.found.filters if is_among(self.warehouse.identity.principal, each.names))

    def owns(self, restriction: Restriction) -> bool:
        """Return whether a restriction of the bucket was made for a data filter of this table."""
        return self.found is not None and restriction.table == self.found.id

    def decide(self, action: str) -> Evaluation:
        """Evaluate whether the caller may perform a catalog action, such as "LoadTable", on this resource.

        Catalog policies, S3 permissions and data filters are combined by rules 1 to 3 of this module. The bucket's
        owner may always read and replace a policy, so that no policy can lock a warehouse forever.
        """
        warehouse, verdict, s3_action = self.warehouse, self._by_catalog(action), policies.S3_ACTION[action]
        if warehouse.authorizer.may_all or (warehouse.is_owner and action in ("GetPolicy", "PutPolicy")):
            return Evaluation("allowed", verdict.request, why="the warehouse is the caller's own")
        if self.filters and action not in policies.READING:
            return Evaluation("explicitDeny", verdict.request, why="a data filter applies to the caller")
        by_s3 = warehouse.unrestricted().decide(s3_action, None if "Bucket" in s3_action else f"{slashed(self.name)}/")
        if by_s3.outcome == "explicitDeny" or (by_s3 and self._policy is None and verdict.outcome == "implicitDeny"):
            return by_s3
        return verdict

    def require(self, *actions: str) -> "Resource":
        """Return this resource if the caller may perform all the catalog actions, and raise AccessDenied otherwise."""
        warehouse = self.warehouse
        for action in actions:
            verdict = self.decide(action)
            warehouse.catalog.metrics.decisions["allowed" if verdict else "denied"] += 1
            if not verdict:
                raise not_authorized(warehouse.identity.principal, warehouse.bucket.owner, verdict)
        return self

    async def require_to_grant(self, action: str) -> "Resource":
        """Authorize an action that can give others access to this resource, such as "PutPolicy". Return the resource.

        Raises:
            AccessDenied: The caller may not perform the action.
            Forbidden: A data filter applies to the caller in a table below. Others could read that table for the
                caller, or remove the filter.
        """
        warehouse = self.require(action).warehouse
        if self.kind == "namespace" and not warehouse.is_owner:
            for prefix in warehouse.member_prefixes(self.name):
                async for path, entry in warehouse.catalog.store.values(prefix):
                    if (table := replace(self, name=warehouse.member_at(path), found=entry)).filters:
                        raise Forbidden(f"a data filter applies to the caller in {table.label}; ask another owner")
        return self

    async def check_rename(self, target: "Resource") -> None:
        """Check that the caller may end each denial that applies to this table or view, and not to its new name.

        `target` must have this resource's entry. Raises Forbidden if a denial of the caller would end, or one in a
        policy that the caller may not change.
        """
        if self.warehouse.is_owner:
            return
        for action in policies.actions_on(self.kind):
            if self.decide(action).outcome == "explicitDeny" != target.decide(action).outcome:
                raise Forbidden(f"{action} is denied to the caller on {self.label}, but not on {target.label}")
        old_arn, new_arn = (policies.arn_of(self.warehouse.bucket.name, each.name) for each in (self, target))
        for depth, entry in enumerate(self.levels):
            name, is_own = self.name[:depth], depth == len(self.name)
            is_kept = is_own or target.name[:-1][:depth] == name
            if policies.ends_denial(entry, self.kind, old_arn, new_arn if is_kept else None, self.tags == target.tags):
                level = self if is_own else Resource(self.warehouse, "namespace", name, self.ancestors[:depth], entry)
                if not level.decide("PutPolicy"):
                    raise Forbidden(f"the rename would end a denial in the policy of {level.label}; ask its owner")
                await level.require_to_grant("PutPolicy")

    def is_lent(self, action: str) -> bool:
        """Return whether the caller's right to a catalog action extends to the resource's files (rule 4)."""
        return not self.warehouse.must_pay and self._is_lendable(action)

    async def check_filters(self) -> None:
        """Raise Forbidden if a data filter of the table names an unknown principal, unless the caller is the owner.

        Such a filter may be meant for the caller, whose account has been renamed, for example.
        """
        for each in () if self.found is None or self.warehouse.is_owner else self.found.filters:
            if await unknown_principals(each, self.warehouse.catalog.directory):
                raise Forbidden(
                    f"the data filter {each.id} of {self.label} names an account, user or role that does not exist; "
                    "the table's owner must replace that filter"
                )

    async def files(self, action: str) -> Files:
        """Check that the caller may perform a catalog action, and return access to the resource's directory.

        The access has the caller's own rights, or those of the warehouse's storage key (rule 4 of this module).

        Raises:
            AccessDenied: The caller may not perform the action.
            Forbidden: The storage key has been revoked, or a data filter names an unknown principal. Or the caller
                needs the storage key, and must pay for its requests.
        """
        warehouse, entry, key = self.warehouse, self.require(action).entry, self.levels[0].storage_key
        await self.check_filters()
        own = warehouse.unrestricted(entry)
        if key is None or not self.is_lent(action):
            files = replace(warehouse.own_files(entry.location), may=own.may)
            if warehouse.must_pay and self._is_lendable(action) and (self.filters or not files.may_all("s3:GetObject")):
                raise Forbidden(
                    f"the storage key of a Requester Pays bucket is not lent to other accounts; {self.label} needs the "
                    "caller's own permissions in S3, and no data filter for the caller"
                )
            return files
        lent = replace(warehouse, identity=await warehouse.catalog.holder_of(key)).own_files(entry.location)

        def may(s3_action: str, key: str) -> bool:
            return lent.may(s3_action, key) and own.decide(s3_action, key).outcome != "explicitDeny"

        return replace(lent, may=may)

    async def metadata_file(self) -> Files:
        """Return access to the current, unfiltered metadata file of this table or view, and to no other file.

        Raises:
            AccessDenied: The caller may not load the table or view.
            Forbidden: A data filter applies to the caller, or the storage key has been revoked.
            NoSuchTable, NoSuchView: The table or view does not exist.
        """
        files = await self.files(f"Load{self.kind.title()}")
        if self.filters:
            raise Forbidden(f"a data filter applies to the caller in {self.label}")
        return files.at(self.entry.metadata_location)

    async def job_files(self, action: str) -> JobFiles:
        """Return a worker job's access to the resource's metadata file and directory, for a catalog action.

        Raises the errors of `metadata_file` and `files`.
        """
        return JobFiles(await self.metadata_file(), await self.files(action))

    @property
    def base_location(self) -> str:
        """The s3:// URL below which new tables go: the bucket, or the prefix that a namespace above requires."""
        return max([self.warehouse.location, *(entry.location_prefix for entry in self.ancestors)], key=len)

    @property
    def copies(self) -> str:
        """The s3:// URL of the directory that holds the table's filtered copies.

        No namespace can have the same directory, because `slashed` escapes the name "_filtered".
        """
        return f"{self.base_location}/_filtered/{digest(self.entry.location)}"

    @property
    def copy_start(self) -> str:
        """The common prefix of the directories of all copies that were made with the caller's data filters."""
        return f"{self.copies}/{digest(self.filters)}-"

    def new_location(self) -> str:
        """Return a new directory for this table or view, which not even an earlier one of the same name has used."""
        return f"{self.base_location}/{slashed(self.name)}/{self.warehouse.catalog.random.token()}"

    def check_choice(self, location: str, name: Name) -> None:
        """Check that the caller may choose `location` as the place of a table's or view's files.

        Raises:
            CatalogError: The location is not in the warehouse's bucket.
            Forbidden: The location is outside the directory of `name`, and the caller does not own the bucket.
        """
        key_of(self.warehouse.bucket, location)
        directory = f"{self.base_location}/{slashed(name)}"
        if not self.warehouse.is_owner and not is_within(location, directory):
            raise Forbidden(f"only the owner of the bucket may use {location} here; use a location below {directory}/")

    def check_prefixes(self, location: str) -> None:
        """Raise CatalogError unless a location is below the encryption prefix of every namespace above."""
        for prefix in (entry.location_prefix for entry in self.ancestors):
            if prefix and not is_within(location, prefix):
                raise CatalogError(f"the encryption policy requires a location below {prefix}/, not {location[:200]}")

    @cached_property
    def _policy(self) -> Policy | None:
        return policies.combined(tuple(policies.documents(self.name, self.levels)))

    def _by_catalog(self, action: str) -> Evaluation:
        bucket, principal, policy = self.warehouse.bucket, self.warehouse.identity.principal, self._policy
        properties = self.warehouse.properties.with_parameters(of_tags("aws:resourcetag/", self.tags))
        arn = policies.arn_of(bucket.name, self.name)
        request = request_of(principal, f"iceberg:{action}", arn, bucket.owner, properties)
        is_blocked = policy is not None and bucket.blocked.restrict_public_buckets and policy.is_public
        is_own = principal.account == bucket.owner != ""
        return evaluate(principal, request, Protection(is_own, policy, only_denies=is_blocked))

    def _is_lendable(self, action: str) -> bool:
        has_key = self.levels[0].storage_key is not None
        return has_key and not self.warehouse.is_owner and self.entry.is_managed and bool(self._by_catalog(action))
