"""The actions of STS: sessions, who the caller is, and why a request was denied."""

import dataclasses
import re
from functools import cached_property
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from impl.access.authorizer import not_authorized, request_of
from impl.access.condition_keys import SESSION_CLAIMS
from impl.access.denials import open_reference
from impl.access.evaluator import Protection, evaluate
from impl.access.iam.account import Account, account_id_in
from impl.access.iam.bindings import bound
from impl.access.iam.directory import Directory
from impl.access.iam.errors import (
    InvalidAuthorizationMessageException,
    MalformedPolicyDocument,
    ValidationError,
)
from impl.access.iam.principals import named_session
from impl.access.iam.records import ManagedPolicy, Role
from impl.access.iam.sessions import IamSession, Reference, SessionPolicies
from impl.access.names import account_id, sts_arn
from impl.access.policy import parse_trust
from impl.access.policy.web_trust import for_tokens_of
from impl.access.policy_conditions import Context, of_requested_tags
from impl.access.principal import Principal
from impl.api.iam.call import IamCall, check_quota, keys_of_entity, requested_tags
from impl.api.iam.issuer_client import IssuerClient
from impl.api.iam.keys import limiting_policy
from impl.api.iam.policies import ATTACHED_MAX
from impl.api.iam.session_attributes import (
    SOURCE_IDENTITY,
    SessionAttributes,
)
from impl.api.iam.wire import IamResult, date
from impl.base.errors import BadSeal, KeyUnavailable
from impl.base.s3_errors import AccessDenied

if TYPE_CHECKING:
    from impl.api.iam.web_identity import Issuers

HOUR_S: Final = 3600
SESSION_S_MIN: Final = 900
CHAIN_MAX: Final = 8
"""The maximum number of roles that can be assumed in a chain, each with the session of the previous one."""
_ROLE_ARN: Final = re.compile(r"arn:aws:iam::([0-9]{12}):role/.+")


class Sts:
    """The handlers of the STS actions. `issuers` are the URLs of the OpenID issuers whose tokens may be accepted."""

    def __init__(self, directory: Directory, issuers: tuple[str, ...], issuer_client: IssuerClient) -> None:
        self._directory = directory
        self._allowed_issuers = issuers
        self._issuer_client = issuer_client

    async def caller_identity(self, call: IamCall) -> IamResult:
        """Return the caller's user id, account id and ARN (GetCallerIdentity). No permission is needed."""
        caller = call.identity.principal
        return {"UserId": caller.context["aws:userid"], "Account": account_id(caller.account), "Arn": caller.arn}

    async def key_account(self, call: IamCall) -> IamResult:
        """Return the id of the account to which an access key id belongs (GetAccessKeyInfo).

        As in AWS, the result does not show whether an IAM key exists.
        """
        call.require("*")
        key_id = call.parameters.text("AccessKeyId")
        in_file = self._directory.ring.keys.find(key_id)
        if (id_ := account_id(in_file.identity.name) if in_file else account_id_in(key_id)) is None:
            raise ValidationError("Access key ID is not valid.")
        return {"Account": id_}

    async def decode(self, call: IamCall) -> IamResult:
        """Return the explanation in the reference of a denied request (DecodeAuthorizationMessage).

        Only callers in the account that owns the denied resource, and operators, may decode the reference.
        """
        call.require("*")
        try:
            denial = open_reference(self._directory.keys.keys, call.parameters.text("EncodedMessage"))
        except (BadSeal, KeyUnavailable):
            raise InvalidAuthorizationMessageException("This is not the reference of a denial here.") from None
        if denial.owner_id != account_id(call.identity.owner):
            call.require("*", action="admin:GetDenial")
        return {"DecodedMessage": msgspec.json.encode(denial).decode()}

    async def session_token(self, call: IamCall) -> IamResult:
        """Issue temporary credentials for the caller's long-term key (GetSessionToken). No permission is needed."""
        return await self._issue(call, call.account, await self._of_long_term_key(call), _token_duration_s(call))

    async def federation_token(self, call: IamCall) -> IamResult:
        """Issue temporary credentials for a federated user (GetFederationToken).

        The session may do only what both the caller and the supplied policies allow. Without policies, it may do
        nothing.
        """
        name = call.parameters.text("Name")
        arn = sts_arn(call.account.name, f"federated-user/{name}")
        for action in (call.action, "sts:TagSession") if call.tags() else (call.action,):
            call.require(arn, requested_tags(call), action)
        session = replace(
            await self._of_long_term_key(call),
            name=name,
            limits=_limits(call, call.account) or (SessionPolicies(),),
            tags=call.tags(),
            context={"aws:principaltype": "FederatedUser"},
        )
        user = {"Arn": arn, "FederatedUserId": named_session(call.account.name, session)[1]}
        return {**await self._issue(call, call.account, session, _token_duration_s(call)), "FederatedUser": user}

    async def assume_role(self, call: IamCall) -> IamResult:
        """Issue temporary credentials for a role (AssumeRole).

        Raises:
            AccessDenied: The role does not exist, or the caller may not assume it. Even root keys need the trust
                policy's permission.
        """
        parameters, earlier = call.parameters, await self._directory.session_of(call.identity)
        account = await self._account_of_role(call)
        requested = SessionAttributes.of_call(call)
        session = requested.applied_to(earlier)
        known = {**of_requested_tags(requested.tags), "sts:externalid": parameters.text("ExternalId", "") or ()}
        role = _trusting(call, account, dataclasses.replace(call.identity.principal, is_root=False), known, session)
        return await self._assume(call, account, role, session)

    async def assume_role_with_web_identity(self, call: IamCall) -> IamResult:
        """Issue temporary credentials for a role in exchange for an OpenID token (AssumeRoleWithWebIdentity).

        The request needs no access key. The role's trust policy must allow the token's provider and its subject.
        """
        account = await self._account_of_role(call)
        web = await self._issuers.verify(call.parameters.text("WebIdentityToken"), account)
        arn = account.arn(web.provider)
        caller = Principal("", f"{web.provider.name}:{web.subject}", frozenset({f"Federated {arn}"}), web.claims)
        provider = Reference(account.name, web.provider.name, web.provider.unique_id)
        session = web.attributes.applied_to(IamSession(provider=provider))
        role = _trusting(call, account, caller, of_requested_tags(session.tags), session, web.provider.name)
        kept = {key: value for key, value in web.claims.items() if key.rpartition(":")[2] in SESSION_CLAIMS}
        session = replace(session, context={**session.context, **kept, "aws:federatedprovider": arn})
        assumed = await self._assume(call, account, role, session)
        return {**assumed, "SubjectFromWebIdentityToken": web.subject, "Provider": arn, "Audience": web.audience}

    @cached_property
    def _issuers(self) -> "Issuers":
        from impl.api.iam.web_identity import Issuers

        return Issuers(self._allowed_issuers, self._directory.clock, self._issuer_client)

    async def _of_long_term_key(self, call: IamCall) -> IamSession:
        if call.identity.token:
            raise AccessDenied(f"Cannot call {call.action} with session credentials")
        return await self._directory.session_of(call.identity)

    async def _account_of_role(self, call: IamCall) -> Account:
        arn = call.parameters.text("RoleArn")
        if (match := _ROLE_ARN.fullmatch(arn)) is None:
            raise ValidationError(f"{arn} is invalid; use arn:aws:iam::ACCOUNT:role/NAME")
        return await self._directory.account(match[1]) or Account("")

    async def _assume(self, call: IamCall, account: Account, role: Role, earlier: IamSession) -> IamResult:
        longest_s = HOUR_S if earlier.roles else role.session_s_max
        duration_s = call.parameters.number("DurationSeconds", HOUR_S, SESSION_S_MIN, longest_s)
        session = replace(
            earlier,
            roles=(*earlier.roles, Reference(account.name, role.name, role.unique_id)),
            name=call.parameters.text("RoleSessionName"),
            limits=(*earlier.limits, *_limits(call, account)),
        )
        check_quota("RolesPerSession", session.roles, CHAIN_MAX)
        arn, unique_id = named_session(account.name, session)
        user = {"Arn": arn, "AssumedRoleId": unique_id}
        issued = await self._issue(call, account, session, duration_s)
        return {**issued, "AssumedRoleUser": user, "SourceIdentity": session.context.get(SOURCE_IDENTITY)}

    async def _issue(self, call: IamCall, account: Account, session: IamSession, duration_s: int) -> IamResult:
        session = replace(session, issued_by=call.action, issued_s=call.now_s)
        issued = await self._directory.issue(account.name, session, duration_s)
        keys = {"AccessKeyId": issued.access_key_id, "SecretAccessKey": issued.secret, "SessionToken": issued.token}
        return {"Credentials": {**keys, "Expiration": date(issued.expires_s)}}


def _trusting(
    call: IamCall, account: Account, caller: Principal, more: Context, session: IamSession, issuer: str = ""
) -> Role:
    """Return the role in the parameter `RoleArn`, or raise `AccessDenied` if the caller may not assume it.

    A role that does not exist is refused in the same way. `issuer` names the provider of the caller's token, if any.
    """
    arn = call.parameters.text("RoleArn")
    role = account.at(Role, arn)
    trust = None if role is None else bound(parse_trust, role.trust, "the role's trust policy", role.trust_bindings)
    source = session.context.get(SOURCE_IDENTITY, ())
    known = {
        **keys_of_entity(role),
        **more,
        "sts:rolesessionname": call.parameters.text("RoleSessionName"),
        "sts:durationseconds": call.parameters.text("DurationSeconds", str(HOUR_S)),
        "sts:sourceidentity": source,
        "sts:transitivetagkeys": session.transitive,
    }
    properties = call.properties.with_parameters(known)
    also = [action for action, used in (("sts:TagSession", session.tags), ("sts:SetSourceIdentity", source)) if used]
    for action in (call.action, *also):
        policy = for_tokens_of(issuer, trust) if trust and issuer and action == call.action else trust
        protection = Protection(caller.account == account.name, policy, must_allow=True)
        if not (verdict := evaluate(caller, request_of(caller, action, arn, account.name, properties), protection)):
            raise not_authorized(caller, account.name, verdict)
    assert role is not None
    return role


def _limits(call: IamCall, account: Account) -> tuple[SessionPolicies, ...]:
    document, arns = limiting_policy(call), call.parameters.texts("PolicyArns", ".arn")
    check_quota("PoliciesPerSession", arns, ATTACHED_MAX)
    for arn in arns:
        if account.at(ManagedPolicy, arn) is None:
            raise MalformedPolicyDocument(f"The session policy {arn} does not exist in the session's account.")
    return (SessionPolicies(document, arns),) if document or arns else ()


def _token_duration_s(call: IamCall) -> int:
    """Return the requested session duration, 12 hours by default. As in AWS, an account's own key gets at most one."""
    duration_s = call.parameters.number("DurationSeconds", 12 * HOUR_S, SESSION_S_MIN, 36 * HOUR_S)
    return min(duration_s, HOUR_S) if call.identity.principal.policies is None else duration_s


ACTIONS: Final = {
    "AssumeRole": Sts.assume_role,
    "AssumeRoleWithWebIdentity": Sts.assume_role_with_web_identity,
    "DecodeAuthorizationMessage": Sts.decode,
    "GetAccessKeyInfo": Sts.key_account,
    "GetCallerIdentity": Sts.caller_identity,
    "GetFederationToken": Sts.federation_token,
    "GetSessionToken": Sts.session_token,
}
