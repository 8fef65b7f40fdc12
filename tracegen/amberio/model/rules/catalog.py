"""The model of authorization in the Iceberg catalog, and of its settings (docs/use/tables.md#roles-and-policies)."""

from dataclasses import dataclass, replace
from typing import Any, Final

from tracegen.amberio.model.access import S3_ARN
from tracegen.amberio.model.lakehouse import OWNER, ROW_FILTERS, WAREHOUSE, Entry, kind_of, parent_of
from tracegen.amberio.model.patterns import ANY, PRESENT, Including, OneOf
from tracegen.amberio.model.policies import EXISTING_TAG
from tracegen.amberio.model.principals import Principal, bind, bound, principal_of
from tracegen.amberio.model.request import NOT_FOUND, Refusal, Request, rule
from tracegen.amberio.model.steps import ANONYMOUS, Caller, Document, Step

ICEBERG_ARN: Final = f"arn:aws:iceberg:::{WAREHOUSE}"
FORBIDDEN: Final = "403 Forbidden"
BAD_REQUEST: Final = "400 BadRequest"
ACTIONS: Final = {
    action: (role, f"s3:{right}")
    for role, right, actions in (
        ("TableReader", "ListBucket", "ListNamespaces"),
        ("TableReader", "GetObject", "LoadNamespace ListTables ListViews LoadTable LoadView GetTags"),
        ("TableWriter", "PutObject", "CreateTable UpdateTable CreateView UpdateView"),
        ("NamespaceOwner", "PutObject", "CreateNamespace UpdateNamespace"),
        ("NamespaceOwner", "DeleteObject", "DropNamespace DropTable DropView RenameTable RenameView MaintainTable"),
        ("NamespaceOwner", "GetBucketPolicy", "GetPolicy"),
        ("NamespaceOwner", "PutBucketPolicy", "PutPolicy PutTags PutDataFilter"),
        ("CatalogAdmin", "PutBucketPolicy", "PutLimits"),
    )
    for action in actions.split()
}
"""The catalog's actions, each with the lowest role that grants it and the equivalent S3 action on the bucket."""
ROLES: Final = ("TableReader", "TableWriter", "NamespaceOwner", "CatalogAdmin")
_EFFECTS: Final = {"allowed": "Allow", "explicitDeny": "Deny", "implicitDeny": ""}


@dataclass
class Named:
    """A catalog name, which need not exist, together with the principal and the request that access it.

    In an action passed to `authorized`, `use_files` or `effect`, `{}` is replaced by the kind. For example, "Load{}"
    means LoadTable for a table.
    """

    request: Request
    principal: Principal
    name: str
    kind: str

    @property
    def entry(self) -> Entry:
        """The catalog entry with this name and kind. If there is none, the rule ends with a 404 error."""
        found = self.request.state.lake.entries.get(self.name)
        return found if found and found.kind == self.kind else self.request.fail(f"404 NoSuch{self.kind.title()}")

    @property
    def levels(self) -> list[Entry]:
        """The existing catalog entries on the path from the warehouse down to this name, including both ends."""
        entries = sorted(self.request.state.lake.entries.items())
        return [each for name, each in entries if not name or f"{self.name}.".startswith(f"{name}.")]

    @property
    def parent(self) -> "Named":
        return replace(self, name=parent_of(self.name), kind="namespace")

    @property
    def members(self) -> dict[str, Entry]:
        """The tables and views directly in this namespace, by full name."""
        entries = sorted(self.request.state.lake.entries.items())
        return {name: each for name, each in entries if parent_of(name) == self.name and each.kind != "namespace"}

    @property
    def is_owner(self) -> bool:
        who = self.principal
        return who.is_root or (who.account == OWNER and not who.arns and not who.limits)

    @property
    def filters(self) -> list[Document]:
        """The data filters that restrict which rows and columns the principal sees."""
        account, filters = self.principal.account, () if self.is_owner else self.levels[-1].filters
        return [each for each in filters if account in (ANONYMOUS, *each["principals"])]

    @property
    def tags(self) -> Document:
        return {name: value for tags in self.inherited("tags", "tags")[::-1] for name, value in tags.items()}

    @property
    def policies(self) -> list[Document]:
        return self.inherited("policy", "policy") + [_of_role(*it) for each in self.levels for it in each.roles.items()]

    def inherited(self, setting: str, field: str) -> list[Any]:
        """Return the non-empty values of a setting's field at each level, from the warehouse down to this name."""
        return [value for each in self.levels if (value := each.settings.get(setting, {}).get(field))]

    def change(self, **fields: Any) -> None:
        self.request.state.lake.entries[self.name] = replace(self.entry, **fields)

    def may(self, action: str) -> bool:
        role, right = ACTIONS[action]
        if self.principal.is_root or (self.is_owner and action.endswith("Policy")):
            return True
        found = {self.effect(f"iceberg:{action}"), self.effect(right)}
        if "Deny" in found or (self.filters and role != "TableReader"):
            return False
        return self.effect(f"iceberg:{action}") == "Allow" if self.policies else "Allow" in found

    def authorized(self, *actions: str) -> "Named":
        """Return this object if the principal may perform all the catalog actions, or else end the rule with 403."""
        self.request.require(all(self.may(each.format(self.kind.title())) for each in actions), FORBIDDEN)
        return self

    def unfiltered(self) -> "Named":
        """Return this object, or end the rule with 403 if a data filter restricts the principal below this name."""
        below = (name for name in self.request.state.lake.entries if not self.name or name.startswith(f"{self.name}."))
        self.request.require(not any(replace(self, name=name).filters for name in below), FORBIDDEN)
        return self

    @property
    def has_denials(self) -> bool:
        """Whether a catalog policy at or above this name denies anything, or any policy denies the principal here."""
        actions = (each for action, (_, right) in ACTIONS.items() for each in (f"iceberg:{action}", right))
        effects = [each["Effect"] for document in self.policies for each in document["Statement"]]
        return "Deny" in (*effects, *map(self.effect, actions))

    def use_files(self, action: str, *rights: str) -> bool:
        """Authorize a catalog action, and the S3 actions `rights` on the files of the table or view.

        Returns:
            Whether the catalog lends the principal access to the files through its own storage key.

        Raises:
            Refusal: The entry does not exist, or an action is denied.
        """
        key, is_granted = self.request.state.lake.storage_key, self.effect(f"iceberg:{action}") == "Allow"
        is_lent = self.authorized(action).entry.may_be_lent and is_granted and not self.is_owner
        lender = holder_of(self.request, key, FORBIDDEN) if key and is_lent else None
        self.request.require(all(self.effect(each) in ("Allow", lender and "") for each in rights), FORBIDDEN)
        return lender is not None

    def effect(self, action: str) -> str:
        """Return what policies say about the principal's action on this name: "Allow", "Deny", or "" for neither."""
        who, path, action = self.principal, f".{self.name}".replace(".", "/"), action.format(self.kind.title())
        if action.startswith("s3:"):
            resource, keys, policy = S3_ARN + WAREHOUSE + f"{path}/" * ("Object" in action), {EXISTING_TAG: ""}, None
        else:
            keys = {f"aws:ResourceTag/{name}": value for name, value in self.tags.items()}
            policy = {"Statement": [each for document in self.policies for each in document["Statement"]]}
            resource = ICEBERG_ARN + path.rstrip("/")
        return _EFFECTS[who.decide(action, resource, OWNER, keys, policy=policy)]


def named(request: Request, name: str = "") -> Named:
    """Authenticate a catalog request, and return its caller's view of `name`, by default the name in the step.

    Raises:
        Refusal: The credentials are invalid, or there is no warehouse.
    """
    principal = holder_of(request, request.step.caller, "401 NotAuthorized")
    request.require(request.state.lake.warehouse, "404 NoSuchWarehouse")
    return Named(request, principal, name or request["name"] or "", kind_of(request.step.name, request.step.parameters))


def holder_of(request: Request, key: Caller, error: str) -> Principal:
    """Return the principal that an access key belongs to, or end the rule with `error` if the key is invalid."""
    try:
        return principal_of(Request(request.state, Step(request.step.number, key, request.step.operation)))
    except Refusal:
        request.fail(error)


def lasting_key(request: Request) -> Caller:
    """Return the caller's access key for work that the server does later. Record a 403 error for a session's key."""
    request.check(request.step.caller not in request.state.sessions, FORBIDDEN)
    return request.step.caller


def _of_role(role: str, principals: list[str]) -> Document:
    actions = [f"iceberg:{name}" for name, (least, _) in ACTIONS.items() if ROLES.index(least) <= ROLES.index(role)]
    return {"Statement": [{"Effect": "Allow", "Principal": principals, "Action": actions, "Resource": "*"}]}


_SETTINGS: Final = {
    "iceberg:PutPolicy": ("policy", "PutPolicy"),
    "iceberg:PutTags": ("tags", "PutTags"),
    "iceberg:PutNamespaceQuota": ("quota", "PutLimits"),
    "iceberg:PutNamespacePrefix": ("encryption-policy", "PutLimits"),
    "iceberg:PutSchedule": ("maintenance", "MaintainTable"),
    "iceberg:DeleteSchedule": ("maintenance", "MaintainTable"),
}


@rule(*_SETTINGS)
def put_setting(request: Request) -> None:
    setting, action = _SETTINGS[request.step.operation]
    level = named(request).authorized(action)
    if action == "PutLimits":
        replace(level, name="").authorized(action)
    if action in ("PutPolicy", "PutTags"):
        level.unfiltered()
    if request.step.name == "PutSchedule":
        lasting_key(request)
    body = request["body"] or {}
    if policy := body.get("policy"):
        body = {"policy": bound(policy, bind(request, policy, BAD_REQUEST))}
    level.change(settings={**level.entry.settings, setting: body})


@rule("iceberg:PutRoleBinding")
def put_role_binding(request: Request) -> None:
    level, body = named(request).authorized("PutPolicy").unfiltered(), request["body"]
    request.check(body["role"] in ROLES, BAD_REQUEST)
    level.change(
        roles={role: who for role, who in {**level.entry.roles, body["role"]: body["principals"]}.items() if who}
    )


@rule("iceberg:PutStorageKey", "iceberg:DeleteStorageKey")
def put_storage_key(request: Request) -> None:
    is_put = request.step.name == "PutStorageKey"
    request.require(named(request).authorized("PutPolicy").is_owner or not is_put, FORBIDDEN)
    request.state.lake.storage_key = lasting_key(request) if is_put else None


@rule("iceberg:GetEffectivePolicy")
def get_effective_policy(request: Request) -> Document:
    level, has_key = named(request).authorized("GetPolicy"), bool(request.state.lake.storage_key)
    return {"policies": [PRESENT for _ in level.policies], "roles": level.entry.roles, "has-storage-key": has_key}


@rule("iceberg:SimulatePolicy")
def simulate_policy(request: Request) -> Document:
    replace(named(request), name="").authorized("GetPolicy")
    request.require(request["action"] in ACTIONS, BAD_REQUEST)
    other = replace(named(request), principal=holder_of(request, request["principal"], BAD_REQUEST))
    decision = "allowed" if other.may(request["action"]) else OneOf(("implicitDeny", "explicitDeny"))
    return {"decision": decision, "reason": ANY, "data-filters": [each["id"] for each in other.filters]}


@rule("iceberg:GetTags")
def get_tags(request: Request) -> Document:
    level = named(request).authorized("GetTags")
    return {**level.entry.settings.get("tags", {}), "effective-tags": level.tags}


@rule("iceberg:GetNamespaceQuota")
def get_quota(request: Request) -> Document:
    namespace = named(request).authorized("LoadNamespace")
    return {**namespace.entry.settings.get("quota", {}), "tables": len(namespace.members)}


@rule("iceberg:GetNamespacePrefix")
def get_prefix(request: Request) -> Document:
    return named(request).authorized("LoadNamespace").entry.settings.get("encryption-policy", {})


@rule("iceberg:CreateDataFilter", is_idempotent=True)
def create_data_filter(request: Request) -> Including:
    table, shown = named(request).authorized("PutDataFilter"), dict(request["body"])
    table.use_files("LoadTable", "s3:GetObject")
    hidden = shown.pop("excluded-columns")
    request.check(set(hidden) < set(table.entry.columns) and shown["row-filter"] in ROW_FILTERS, BAD_REQUEST)
    shown |= {"id": request.chosen("id"), "columns": [each for each in table.entry.columns if each not in hidden]}
    table.change(filters=(*table.entry.filters, shown))
    return Including(shown)


@rule("iceberg:ListDataFilters")
def list_data_filters(request: Request) -> Document:
    return {"filters": [Including(each) for each in named(request).authorized("GetPolicy").entry.filters]}


@rule("iceberg:DeleteDataFilter", is_idempotent=True)
def delete_data_filter(request: Request) -> None:
    table = named(request).authorized("PutDataFilter")
    request.require(any(each["id"] == request["id"] for each in table.entry.filters), NOT_FOUND)
    table.change(filters=tuple(each for each in table.entry.filters if each["id"] != request["id"]))
