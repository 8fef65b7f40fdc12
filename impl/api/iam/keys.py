"""Access keys of users, and of tenants themselves."""

from typing import Final

from msgspec.structs import replace

from impl.access.iam.account import new_key_id
from impl.access.iam.errors import InvalidInput, NoSuchEntity
from impl.access.iam.records import AccessKey, Tenant, User
from impl.api.iam import shapes
from impl.api.iam.call import IamCall, check_quota, check_size
from impl.api.iam.wire import IamResult
from impl.base.errors import Overloaded

KEYS_PER_USER_MAX: Final = 2
LIMIT_CHARS_MAX: Final = 2048


def keys_of(call: IamCall, user: User | None) -> list[AccessKey]:
    """The keys of a user, or of the account itself."""
    name = "" if user is None else user.name
    return [key for key in call.account.every(AccessKey) if key.user == name]


def limiting_policy(call: IamCall) -> str:
    """The parameter Policy, which limits a key or a session; "" if there is none."""
    document = call.parameters.text("Policy", "") and call.document("Policy")
    check_size("PolicySize", [document], LIMIT_CHARS_MAX)
    return document


def add(call: IamCall, user: User | None, policy: str = "") -> IamResult:
    """Create a key, and describe it with its secret, which is never shown again."""
    key_id = new_key_id("AKIA", call.account.name, call.random.token())
    if call.account.find(AccessKey, key_id) is not None:
        raise Overloaded("the generated key id is already in use; try again")
    owner = "" if user is None else user.name
    key = AccessKey(name=key_id, created_s=call.now_s, user=owner, salt=call.random.token(), policy=policy)
    check_quota("AccessKeysPerUser", [*keys_of(call, user), key], KEYS_PER_USER_MAX)
    call.put(key)
    return {"AccessKey": {**shapes.access_key(key), "SecretAccessKey": call.account.secret_of(key)}}


def create(call: IamCall) -> IamResult:
    """CreateAccessKey."""
    user = call.user()
    if user is None and call.account.find(Tenant, call.account.name) is None:
        raise InvalidInput(f"The keys of the account {call.account.name} itself are in the keys file; name a user.")
    return add(call, user, limiting_policy(call))


def list_all(call: IamCall) -> IamResult:
    """ListAccessKeys."""
    return call.page("AccessKeyMetadata", ((key.name, key) for key in keys_of(call, call.user())), shapes.access_key)


def update(call: IamCall) -> None:
    """UpdateAccessKey."""
    call.put(replace(_named(call), is_active=call.parameters.text("Status") == "Active"))


def delete(call: IamCall) -> None:
    """DeleteAccessKey."""
    call.delete(_named(call))


def _named(call: IamCall) -> AccessKey:
    """The key in the call, which must belong to the user that the call was authorised for."""
    key_id = call.parameters.text("AccessKeyId")
    for key in keys_of(call, call.user()):
        if key.name == key_id:
            return key
    raise NoSuchEntity(f"The Access Key with id {key_id} cannot be found.")
