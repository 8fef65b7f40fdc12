"""The model's rules for STS, which issues sessions (temporary credentials).

Issuing a session counts as idempotent, because a session whose response was lost cannot be used.
"""

from dataclasses import replace
from typing import Final

from tracegen.amberio.model.identities import (
    ISSUERS,
    Session,
)
from tracegen.amberio.model.patterns import PRESENT
from tracegen.amberio.model.principals import (
    DENIED,
    Principal,
    account_id,
    authorize_admin,
    bound,
    entity_at,
    iam_arn,
    is_in_service,
    issued_keys,
)
from tracegen.amberio.model.request import Request, rule
from tracegen.amberio.model.rules.iam import calls
from tracegen.amberio.model.rules.iam.calls import authorize
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import ACCOUNTS, ANONYMOUS, ROOT, Document

HOUR_S: Final = 3600
CHAIN_MAX: Final = 8
"""The largest number of roles that can be assumed in a chain, each with the session of the previous one."""
CLAIMS: Final = "https://aws.amazon.com/"
_BAD_TOKEN: Final = "400 InvalidIdentityToken"


@rule("sts:GetCallerIdentity")
def get_caller_identity(request: Request) -> Document:
    return identity_of(request, calls.caller_of(request))


def identity_of(request: Request, caller: Principal) -> Document:
    """Return the predicted response of GetCallerIdentity: the caller's account id, ARN and unique id."""
    session = request.state.sessions.get(request.step.caller)
    arn, user_id = caller.keys["aws:PrincipalArn"], [caller.keys["aws:userid"]]
    if session and session.name:
        arn, user_id = _names(request.state, session)
    return {"Account": account_id(caller.account), "Arn": arn, "UserId": user_id}


@rule("sts:GetAccessKeyInfo")
def get_key_info(request: Request) -> Document:
    authorize(request)
    accounts = issued_keys(request.state) | {name: name for name in (ROOT, *ACCOUNTS)}
    return {"Account": account_id(request.require(accounts.get(request["AccessKeyId"]), calls.VALIDATION))}


@rule("sts:DecodeAuthorizationMessage")
def decode(request: Request) -> Document:
    """Predict the response of STS's DecodeAuthorizationMessage.

    The client obtains the message from a denied call of ListTenants, with the key of the account in the step's
    parameter `DeniedTo`.
    """
    account = authorize(request)
    denied = request.require(request["DeniedTo"], "400 InvalidAuthorizationMessageException")
    if denied != account:
        authorize_admin(request, "admin:GetDenial")
    asked = {"principal": iam_arn(denied), "action": "admin:ListTenants", "resource": "*", "request_id": PRESENT}
    return {"DecodedMessage": {"owner_id": account_id(denied), "outcome": "implicitDeny", "reason": PRESENT, **asked}}


@rule("sts:GetSessionToken", "sts:GetFederationToken", is_idempotent=True)
def get_token(request: Request) -> Document:
    caller, user = calls.caller_of(request), None
    request.require(request.step.caller not in request.state.sessions, DENIED)
    session = Session(request.step.caller, caller.account, name=request["Name"] or "", tags=calls.tags_of(request))
    if session.name:
        arn, user_id = _names(request.state, session)
        for action in _actions(request, session):
            authorize(request, arn, action=action)
        user, limits = {"Arn": arn, "FederatedUserId": user_id}, (_limit(request, caller.account),)
        session = replace(session, limits=limits, keys={"aws:PrincipalType": "FederatedUser"})
    duration_s = _duration_s(request, 12 * HOUR_S, 36 * HOUR_S)
    return {**_issue(request, session, duration_s if caller.arns else min(duration_s, HOUR_S)), "FederatedUser": user}


@rule("sts:AssumeRole", is_idempotent=True)
def assume_role(request: Request) -> Document:
    caller, tags, transitive = calls.caller_of(request), calls.tags_of(request), request["TransitiveTagKeys"] or ()
    earlier = request.state.sessions.get(request.step.caller, Session(request.step.caller))
    source = earlier.keys.get("aws:SourceIdentity") or request["SourceIdentity"]
    inherited = {name: earlier.tags[name] for name in earlier.transitive}
    request.check(request["SourceIdentity"] in (None, source), calls.VALIDATION)
    request.check(set(transitive) <= tags.keys(), calls.UNUSABLE)
    request.check(set(map(str.lower, tags)).isdisjoint(map(str.lower, inherited)), calls.UNUSABLE)
    session = replace(earlier, tags=inherited | tags, transitive=(*inherited, *transitive))
    return _assume(request, caller, replace(session, keys={"aws:SourceIdentity": source}))


@rule("sts:AssumeRoleWithWebIdentity", is_idempotent=True)
def assume_role_with_web_identity(request: Request) -> Document:
    """Model AssumeRoleWithWebIdentity: validate the token, create a session, and return the predicted response.

    The client builds the token from the step's parameter `Claims`. It signs the token as the issuer would, unless the
    step has the parameter `Forgery`.
    """
    calls.check_parameters(request)
    claims = request["Claims"]
    issuer = claims["iss"].removeprefix("https://")
    arn = f"{request['RoleArn'].partition(':role/')[0]}:oidc-provider/{issuer}"
    provider = request.require(entity_at(request.state, arn), _BAD_TOKEN)
    request.require(is_in_service(request.state, provider.account), _BAD_TOKEN)
    request.require(claims["iss"] == ISSUERS[0], "400 IDPCommunicationError")
    request.require(not request["Forgery"], _BAD_TOKEN)
    request.check(claims["exp"].day > request.state.day, "400 ExpiredTokenException")
    request.check("nbf" not in claims or claims["nbf"].day <= request.state.day, _BAD_TOKEN)
    own = {name.removeprefix(CLAIMS): each for name, each in claims.items() if name.startswith(CLAIMS)}
    request.require(claims["aud"] in provider.fields.get("ClientIDList", ()), _BAD_TOKEN)
    request.require(own.keys() <= {"tags", "source_identity"}, _BAD_TOKEN)
    keys, tags = (
        {f"{issuer}:{name}": claims[name] for name in ("sub", "aud")},
        own.get("tags", {}).get("principal_tags", {}),
    )
    caller = Principal(ANONYMOUS, keys, (arn,))
    session = Session(
        ANONYMOUS, provider=provider.id, tags=tags, keys={**keys, "aws:SourceIdentity": own.get("source_identity")}
    )
    token = {"SubjectFromWebIdentityToken": claims["sub"], "Audience": claims["aud"], "Provider": arn}
    return {**_assume(request, caller, session), **token}


def _assume(request: Request, caller: Principal, session: Session) -> Document:
    role, name = request.require(entity_at(request.state, request["RoleArn"]), DENIED), request["RoleSessionName"]
    request.require(is_in_service(request.state, role.account), DENIED)
    keys = {**calls.keys_of(request, role), "sts:ExternalId": request["ExternalId"], "sts:RoleSessionName": name}
    trust = bound(role.fields[calls.TRUST], role.bindings)
    for action in _actions(request, session):
        policy = _naming_subjects(trust) if action == "sts:AssumeRoleWithWebIdentity" else trust
        request.require(caller.may(action, role.arn, role.account, keys, policy=policy, is_trust=True), DENIED)
    duration_s = _duration_s(request, HOUR_S, HOUR_S if session.roles else role.fields["MaxSessionDuration"])
    limits = tuple(filter(None, (*session.limits, _limit(request, role.account))))
    session = replace(session, account=role.account, roles=(*session.roles, role.id), name=name, limits=limits)
    request.check(len(session.roles) <= CHAIN_MAX, calls.OVER_QUOTA)
    arn, user_id = _names(request.state, session)
    user, source = {"Arn": arn, "AssumedRoleId": user_id}, session.keys["aws:SourceIdentity"]
    return {**_issue(request, session, duration_s), "AssumedRoleUser": user, "SourceIdentity": source}


def _naming_subjects(trust: Document) -> Document:
    """Return a trust policy without the grants that name no subject, because those admit no token."""

    def counts(statement: Document) -> bool:
        equal = statement.get("Condition", {}).get("StringEquals", ())
        return statement["Effect"] == "Deny" or any(key.endswith(":sub") for key in equal)

    return {**trust, "Statement": list(filter(counts, trust["Statement"]))}


def _actions(request: Request, session: Session) -> list[str]:
    also = {"sts:TagSession": session.tags, "sts:SetSourceIdentity": session.keys.get("aws:SourceIdentity")}
    return [request.step.operation, *(action for action, is_needed in also.items() if is_needed)]


def _duration_s(request: Request, default_s: int, longest_s: int) -> int:
    duration_s: int = request["DurationSeconds"] or default_s
    request.check(900 <= duration_s <= longest_s, calls.VALIDATION)
    return duration_s


def _limit(request: Request, account: str) -> tuple[Document | str, ...]:
    arns = [each["arn"] for each in request["PolicyArns"] or ()]
    request.check(all(entity_at(request.state, arn, account) for arn in arns), calls.MALFORMED)
    return (*request.given("Policy").values(), *arns)


def _issue(request: Request, session: Session, duration_s: int) -> Document:
    """Add a session to the state, and return its predicted `Credentials`.

    The client converts `Expiration` to hours from now. Expiry is tracked in days, because a run takes less than an hour
    apart from the days that it skips.
    """
    hours = duration_s // HOUR_S
    session = replace(session, issued_by=request.step.name, last_day=request.state.day + (hours - 1) // 24)
    request.state.sessions[request.chosen("AccessKeyId")] = session
    keys = {name: request.chosen(name) for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")}
    return {"Credentials": {**keys, "Expiration": hours}}


def _names(state: State, session: Session) -> tuple[str, list[object]]:
    """Return a session's ARN and unique id. The id is a list, because the client splits it at the colon."""
    account, role = account_id(session.account), state.entities[session.roles[-1]] if session.roles else None
    kind = f"assumed-role/{role.name}" if role else "federated-user"
    return f"arn:aws:sts::{account}:{kind}/{session.name}", [role.id if role else account, session.name]
