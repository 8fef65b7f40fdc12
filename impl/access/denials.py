"""Explanations of denied requests, and the references in responses by which a resource's owner can read them.

A reference is the explanation itself in encrypted form, like AWS's encoded authorization messages. Any node can
therefore decode it at any time, and a flood of denials uses no storage. All references have the same length, so the
length reveals nothing either.
"""

from typing import Final

import msgspec

from impl.access.evaluator import Evaluation
from impl.access.names import account_id
from impl.access.principal import Principal
from impl.base.s3_errors import AccessDenied
from impl.config.storage import DEFAULT_KEY
from impl.keys.master import MasterKeys

HEADER: Final = "x-amberio-denial"
DENIAL_BYTES: Final = 280
_PURPOSE: Final = "denial"


class Denial(msgspec.Struct, frozen=True):
    """The explanation of a denied request. `owner_id` is the id of the resource's account, which may read it."""

    owner_id: str
    request_id: str
    principal: str
    action: str
    resource: str
    outcome: str
    reason: str


class Denied(AccessDenied):
    """The applicable policies and ACLs do not allow the request.

    The error keeps the evaluator's verdict, so that it can be explained to `owner`, the account that owns the resource.
    """

    def __init__(self, principal: Principal, owner: str, verdict: Evaluation, text: str | None = None) -> None:
        super().__init__(text)
        self._principal = principal
        self._owner = owner
        self._verdict = verdict

    def add_reference(self, keys: MasterKeys, request_id: str) -> None:
        """Attach the encrypted explanation of this denial to the error, as a response header.

        For IAM users, roles and restricted keys, it is also appended to the message, as most tools show nothing else.
        """
        principal, verdict, request = self._principal, self._verdict, self._verdict.request
        denial = Denial(
            account_id(self._owner), request_id, principal.arn, request.action, request.resource, verdict.outcome,
            verdict.reason,
        )  # fmt: skip
        reference = keys.current[DEFAULT_KEY].seal_token(_packed(denial), _PURPOSE)
        self.headers += ((HEADER, reference),)
        if not principal.is_account:
            self.args = (f"{self}. Encoded authorization failure message: {reference}",)


def open_reference(keys: MasterKeys, reference: str) -> Denial:
    """Decrypt the reference that a denied request received, and return the explanation in it.

    Raises:
        BadSeal: The reference is malformed or was altered.
        KeyUnavailable: `keys` lacks the master key that sealed the reference.
    """
    return Denial(*keys.open(reference, _PURPOSE).rstrip().decode(errors="backslashreplace").split("\n"))


def _packed(denial: Denial) -> bytes:
    """Encode a denial in exactly `DENIAL_BYTES`, by padding it or by shortening its longest fields in the middle."""
    fields = [field.replace("\n", " ").encode(errors="backslashreplace") for field in msgspec.structs.astuple(denial)]
    while len(packed := b"\n".join(fields)) > DENIAL_BYTES:
        longest = max(fields, key=len)
        kept = min(len(longest), DENIAL_BYTES) * 2 // 5
        fields[fields.index(longest)] = longest[:kept] + b"..." + longest[-kept:]
    return packed.ljust(DENIAL_BYTES)
