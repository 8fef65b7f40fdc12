"""Who a request comes from, and what policies allow that principal (docs/operate/iam.md)."""

import hashlib
from dataclasses import dataclass, field
from functools import cache
from typing import Final

from tracegen.systems.amberio.model.policies import effects
from tracegen.systems.amberio.model.request import Request
from tracegen.systems.amberio.model.state import REGION
from tracegen.systems.amberio.model.steps import ANONYMOUS, ROOT, Document

DENIED: Final = "403 AccessDenied"
EVERYTHING: Final = {"Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}
_OF_EVERY_REQUEST: Final = {"aws:RequestedRegion": REGION, "aws:SecureTransport": "false"}


@cache
def canonical_id(account: str) -> str:
    """The id of an account in ACLs and lists."""
    return hashlib.sha256(b"" if account == ANONYMOUS else account.encode()).hexdigest()


@cache
def account_id(account: str) -> str:
    """The id of an account in ARNs."""
    return f"{int(canonical_id(account), 16) % 10**12:012}"


def iam_arn(account: str, resource: str = "root") -> str:
    """The ARN of an account, or of something in its IAM."""
    return f"arn:aws:iam::{account_id(account)}:{resource}"


@dataclass(frozen=True)
class Principal:
    """`arns` name a user or session; the keys of an account itself have none. `keys` are its condition keys.

    Each of the `limits` must allow a request, too: its boundary, and the policies of its session or key.
    """

    account: str
    keys: Document = field(default_factory=dict)
    arns: tuple[str, ...] = ()
    policies: tuple[Document, ...] = (EVERYTHING,)
    limits: tuple[tuple[Document, ...], ...] = ()

    @property
    def is_root(self) -> bool:
        """Is it the operator, who may do everything?"""
        return self.account == ROOT and not self.arns and not self.limits

    def may(
        self,
        action: str,
        resource: str,
        owner: str,
        keys: Document | None = None,
        *,
        policy: Document | None = None,
        is_granted: bool = False,
    ) -> bool:
        """May it act on a resource of the account `owner`, which has this `policy`, and an ACL that `is_granted`?"""
        keys = {**_OF_EVERY_REQUEST, "aws:ResourceAccount": account_id(owner), **self.keys, **(keys or {})}
        of_resource, asked = [policy] if policy else [], (action, resource, keys)
        own = effects(self.policies, *asked)
        to_caller = effects(of_resource, *asked, ("*", *self.arns))
        to_account = effects(of_resource, *asked, (self.account, account_id(self.account), iam_arn(self.account)))
        if "Deny" in own | to_caller | to_account or any(effects(each, *asked) != {"Allow"} for each in self.limits):
            return self.is_root
        if self.account == owner:
            return bool(own or to_caller)
        return self.is_root or bool(own and (to_caller or to_account or is_granted))


def authorize_admin(request: Request, action: str = "") -> None:
    """Require an `admin:` action, by default that of the operation's name. Only the operator's account has them."""
    request.require(principal_of(request).may(action or request.step.operation, "*", ROOT), DENIED)


def principal_of(request: Request) -> Principal:
    """Authenticate a request."""
    caller = request.step.caller
    assert isinstance(caller, str)
    if caller == ANONYMOUS:
        return Principal(ANONYMOUS, {"aws:PrincipalType": "Anonymous", "aws:PrincipalAccount": ANONYMOUS})
    keys = {"aws:PrincipalAccount": account_id(caller), "aws:PrincipalArn": iam_arn(caller), "aws:username": caller}
    return Principal(caller, {"aws:PrincipalType": "Account", **keys})
