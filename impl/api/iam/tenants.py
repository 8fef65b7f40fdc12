"""Tenants: accounts that operators create at run time. These actions are our own, and need `admin:` rights."""

from collections.abc import AsyncIterator
from typing import Final

from msgspec.structs import replace

from impl.access.iam import store
from impl.access.iam.directory import Directory
from impl.access.iam.errors import DeleteConflict, EntityAlreadyExists
from impl.access.iam.records import DeletedTenant, Entity, Role, Tenant
from impl.access.names import account_id, canonical_user_id, names_of_account
from impl.access.policy import Policy, or_deny_all, parse, parse_trust
from impl.api.iam import keys
from impl.api.iam.call import IamCall
from impl.api.iam.wire import IamResult, date
from impl.base.errors import Conflict
from impl.origin.definition.interface import TieredNode
from impl.services.registers import walk
from impl.services.rules import bucket as buckets
from impl.services.stores import is_hidden, require_all_logs, walk_stores


class Tenants:
    """The handlers of the actions on tenants, the accounts that operators create at run time.

    Except in `list_all`, `call.account` is the tenant's account, not the caller's.
    """

    def __init__(self, node: TieredNode, directory: Directory) -> None:
        self._node = node
        self._directory = directory

    async def create(self, call: IamCall) -> IamResult:
        """Create a tenant, and return it with its first access key and secret (CreateTenant).

        Raises:
            EntityAlreadyExists: The name is or was in use, or a bucket or role refers to it and `AcceptGrants` is not
                set.
        """
        name, file = call.account.name, self._directory.ring.keys
        if call.account.find(Tenant, name) or file.find(name) or file.account_with_id(account_id(name)):
            raise EntityAlreadyExists(f"An account or key named {name} already exists.")
        if call.account.find(DeletedTenant, name):
            raise EntityAlreadyExists(
                f"A deleted tenant was named {name}, and grants may still name it; use another name."
            )
        if call.account.records:
            raise EntityAlreadyExists(f"A former account named {name} has left IAM records; use another name.")
        if not call.parameters.flag("AcceptGrants") and (rights := await self._reference_to(name)):
            raise EntityAlreadyExists(
                f"The name {name} has {rights}, perhaps of a former account; use another name, or --accept-grants."
            )
        tenant = Tenant(name=name, created_s=call.now_s)
        call.put(tenant)
        return {"Tenant": _shape(tenant), **keys.add(call, None)}

    async def update(self, call: IamCall) -> IamResult:
        """Suspend or reactivate a tenant, and return its description (UpdateTenant).

        While the tenant's status is "Inactive", none of its keys and sessions is valid.
        """
        tenant = call.account.get(Tenant, call.account.name)
        tenant = replace(tenant, is_suspended=call.parameters.text("Status") == "Inactive")
        call.put(tenant)
        return {"Tenant": _shape(tenant)}

    async def delete(self, call: IamCall) -> IamResult:
        """Delete a tenant and its own access keys (DeleteTenant). The name can never be used again.

        Raises:
            DeleteConflict: The tenant still has buckets, users, groups, roles, policies or providers.
        """
        tenant = call.account.get(Tenant, call.account.name)
        if left := call.account.every(Entity):
            raise DeleteConflict(f"The tenant still has the {left[0].kind} {left[0].name}; delete that first.")
        await self._require_no_buckets(tenant)
        for record in call.account.records.values():
            call.delete(record)
        call.put(DeletedTenant(name=tenant.name, created_s=call.now_s))
        return {}

    async def list_all(self, call: IamCall) -> IamResult:
        """Return a page of the cluster's tenants, including suspended ones (ListTenants)."""
        revisions = [await self._directory.accounts.read(id_) async for id_ in self._account_ids()]
        found = (revision.account.find(Tenant, revision.account.name) for revision in revisions if revision)
        return call.page("Tenants", ((tenant.name, tenant) for tenant in found if tenant), _shape)

    async def _require_no_buckets(self, tenant: Tenant) -> None:
        try:
            await require_all_logs(self._node)
        except Conflict as error:
            raise DeleteConflict(f"The tenant may still own buckets: {error}.") from None
        async for holder, path, head in walk_stores(self._node, buckets.START):
            name = path.removeprefix(buckets.START)
            if buckets.of_head(name, head).owner == tenant.name:
                hidden = ", which log.buckets hides" if is_hidden(self._node, holder, path) else ""
                raise DeleteConflict(f"The tenant still owns the bucket {name}{hidden}; delete or transfer it.")

    async def _reference_to(self, account: str) -> str | None:
        """Return a description of a bucket or role that refers to an account name, or None if there is none.

        Such references may be the only trace of an account that was removed from the credentials file.
        """
        async for holder, path, _ in walk_stores(self._node, buckets.START):
            name, head = path.removeprefix(buckets.START), await holder.head(path)
            if head is not None and not head.deleted and _bucket_names(buckets.of_head(name, head), account):
                return f"rights to the bucket {name}"
        async for id_ in self._account_ids():
            other = await self._directory.stored_account(id_)
            for role in other.every(Role) if other else ():
                if _policy_names(or_deny_all(parse_trust, role.trust, role.name), account):
                    return f"rights to the role {role.name} of the account {id_}"
        return None

    def _account_ids(self) -> AsyncIterator[str]:
        return (path.removeprefix(store.START) async for path, _ in walk(self._node, store.START))


def _bucket_names(bucket: buckets.Bucket, account: str) -> bool:
    if bucket.owner == account or any(grant.grantee in names_of_account(account) for grant in bucket.acl.grants):
        return True
    return _policy_names(or_deny_all(parse, bucket.documents.policy.encode(), bucket.name), account)


def _policy_names(policy: Policy, account: str) -> bool:
    return any(each.principals and each.principals.names & names_of_account(account) for each in policy.statements)


def _shape(tenant: Tenant) -> IamResult:
    return {
        "TenantName": tenant.name,
        "AccountId": account_id(tenant.name),
        "CanonicalUserId": canonical_user_id(tenant.name),
        "Status": "Inactive" if tenant.is_suspended else "Active",
        "CreateDate": date(tenant.created_s),
    }


ACTIONS: Final = {
    "CreateTenant": Tenants.create,
    "UpdateTenant": Tenants.update,
    "DeleteTenant": Tenants.delete,
    "ListTenants": Tenants.list_all,
}
