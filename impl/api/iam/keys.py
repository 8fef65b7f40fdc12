"""The IAM actions on the access keys of users, and on the keys that belong directly to a tenant's account."""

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
    """Return the IAM access keys of a user, or of the account itself if `user` is None."""
    name = "" if user is None else user.name
    return [key for key in call.account.every(AccessKey) if key.user == name]


def limiting_policy(call: IamCall) -> str:
    """Return the validated parameter `Policy`, which restricts a new key or session, or "" if it is absent."""
    document = call.parameters.text("Policy", "") and call.document("Policy")
    check_size("PolicySize", [document], LIMIT_CHARS_MAX)
    return document


def add(call: IamCall, user: User | None, policy: str = "") -> IamResult:
    """Create an access key, and return its description with the secret, which is never shown again.

    Args:
        user: The key's user, or None for a key of the account itself.
        policy: The text of a policy that restricts the key, or "".

    Raises:
        LimitExceeded: The owner already has `KEYS_PER_USER_MAX` keys.
        Overloaded: The random key id is already in use. The client may retry.
    """
    key_id = new_key_id("AKIA", call.account.name, call.random.token())
    if call.account.find(AccessKey, key_id) is not None:
        raise Overloaded("the generated key id is already in use; try again")
    owner = "" if user is None else user.name
    key = AccessKey(name=key_id, created_s=call.now_s, user=owner, salt=call.random.token(), policy=policy)
    check_quota("AccessKeysPerUser", [*keys_of(call, user), key], KEYS_PER_USER_MAX)
    call.put(key)
    return {"AccessKey": {**shapes.access_key(key), "SecretAccessKey": call.account.secret_of(key)}}


def create(call: IamCall) -> IamResult:
    """Create an access key for the named user or the caller, and return it with its secret (CreateAccessKey).

    Raises:
        InvalidInput: The key would belong directly to an account whose keys are in the credentials file.
    """
    user = call.user()
    if user is None and call.account.find(Tenant, call.account.name) is None:
        raise InvalidInput(f"The keys of the account {call.account.name} itself are in the keys file; name a user.")
    return add(call, user, limiting_policy(call))


def list_all(call: IamCall) -> IamResult:
    """Return a page of the access keys of the named user or the caller, without secrets (ListAccessKeys)."""
    return call.page("AccessKeyMetadata", ((key.name, key) for key in keys_of(call, call.user())), shapes.access_key)


def update(call: IamCall) -> None:
    """Activate or deactivate an access key (UpdateAccessKey)."""
    call.put(replace(_named(call), is_active=call.parameters.text("Status") == "Active"))


def delete(call: IamCall) -> None:
    """Delete an access key, which also ends the sessions that were created with it (DeleteAccessKey)."""
    call.delete(_named(call))


def _named(call: IamCall) -> AccessKey:
    """Return the key in the parameter `AccessKeyId`, which must belong to the user that the call is authorised for."""
    key_id = call.parameters.text("AccessKeyId")
    for key in keys_of(call, call.user()):
        if key.name == key_id:
            return key
    raise NoSuchEntity(f"The Access Key with id {key_id} cannot be found.")
