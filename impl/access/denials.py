"""Why a request was denied, and the reference in the response by which the resource's owner can look that up.

The reference is the explanation itself, sealed, like AWS's encoded authorization messages. So any node can open it at
any time, and a flood of denials uses no storage. All references have the same length, which therefore reveals nothing
either.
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
    """An explanation. `owner_id` is the account that may read it."""

    owner_id: str
    request_id: str
    principal: str
    action: str
    resource: str
    outcome: str
    reason: str


class Denied(AccessDenied):
    """A refusal by the evaluator. `owner` is the account that the resource belongs to."""

    def __init__(self, principal: Principal, owner: str, verdict: Evaluation, text: str | None = None) -> None:
        super().__init__(text)
        self._principal = principal
        self._owner = owner
        self._verdict = verdict

    def add_reference(self, keys: MasterKeys, request_id: str) -> None:
        """Put the reference into a header; for IAM's callers also into the message, as most tools show nothing else."""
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
    """The explanation in a reference. Raises BadSeal, KeyUnavailable."""
    return Denial(*keys.open(reference, _PURPOSE).rstrip().decode(errors="ignore").split("\n"))


def _packed(denial: Denial) -> bytes:
    """Exactly DENIAL_BYTES; if necessary, the longest fields lose their middle."""
    fields = [field.replace("\n", " ").encode(errors="replace") for field in msgspec.structs.astuple(denial)]
    while len(packed := b"\n".join(fields)) > DENIAL_BYTES:
        longest = max(fields, key=len)
        kept = min(len(longest), DENIAL_BYTES) * 2 // 5
        fields[fields.index(longest)] = longest[:kept] + b"..." + longest[-kept:]
    return packed.ljust(DENIAL_BYTES)
