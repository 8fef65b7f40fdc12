"""Serves IAM and STS: authenticates a request, runs its action as a transaction, and formats the response.

A call is authorised against the very state of the account that it then replaces. So a right that is revoked meanwhile
cannot be used one last time, for example to grant it again. Spec: Authorize and Commit in Access.tla.
"""

import re
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from typing import Final

from impl.access.auth import Verifier
from impl.access.credentials import ANONYMOUS, Identity
from impl.access.iam.account import Account
from impl.access.iam.errors import InvalidAction, InvalidClientTokenId, MissingAuthenticationToken
from impl.access.iam.records import Tenant
from impl.api.http.exchange import JSON_TYPE, HeaderPairs, Request, Response, read_body
from impl.api.iam import entities, sts, tenants
from impl.api.iam.call import IamCall
from impl.api.iam.issuer_client import IssuerClient
from impl.api.iam.operations import ACTIONS, check_not_narrowed, perform
from impl.api.iam.wire import IamResult, Parameters, as_json, as_xml
from impl.api.s3.wire import error_responses
from impl.base.errors import AmberioError, Overloaded
from impl.base.request_audit import announce_change
from impl.base.request_scope import parsed
from impl.base.s3_errors import AccessDenied, InvalidAccessKeyId, InvalidToken
from impl.origin.definition.interface import TieredNode
from impl.services.registers import PathQueues

BODY_BYTES_MAX: Final = 256 * 1024
TRIES_MAX: Final = 64
"""The maximum number of attempts of a change when other nodes keep changing the same account."""
SERVICES: Final = (
    dict.fromkeys(ACTIONS, "iam") | dict.fromkeys(sts.ACTIONS, "sts") | dict.fromkeys(tenants.ACTIONS, "admin")
)
"""The service prefix that each action has in policies ("iam", "sts" or "admin"), by action name."""

_AUDITED: Final = ("Name", "Arn", "AccessKeyId", "VersionId", "Status", "Tenant", "PermissionsBoundary")
"""The name suffixes of the parameters that are audited; none of them is a secret."""
_READS: Final = ("Get", "List", "Simulate", "Assume", "Decode")
_LEFT_TO_SESSIONS: Final = {
    "sts:GetSessionToken": ("sts:GetCallerIdentity", "sts:AssumeRole"),
    "sts:GetFederationToken": ("sts:GetCallerIdentity",),
}
"""The only IAM and STS actions that a session may call, by the action that issued the session, as in AWS."""


class IamApi:
    """The HTTP handler of the IAM and STS APIs on one node.

    `issuers` are the URLs that accounts may register as OpenID Connect providers.
    """

    def __init__(
        self, node: TieredNode, verifier: Verifier, issuers: tuple[str, ...], issuer_client: IssuerClient
    ) -> None:
        assert verifier.directory is not None
        self._verifier = verifier
        self._directory = verifier.directory
        self._issuers = issuers
        self._sts = sts.Sts(self._directory, issuers, issuer_client)
        self._tenants = tenants.Tenants(node, self._directory)
        self._changes = PathQueues()

    async def handle(self, request: Request) -> Response:
        """Authenticate and execute an IAM or STS request, and return its response.

        The response is XML, or JSON if the Accept header asks for that. An `AmberioError` becomes an error response.
        """
        name = ""
        try:
            body = await read_body(request, BODY_BYTES_MAX)
            parameters = await parsed(body, partial(Parameters.parse, request.query))
            name = parameters.text("Action")
            call = await self._call(request, name, parameters, body)
            await announce_change()
            result = await self.run(call)
        except AmberioError as error:
            self._verifier.add_reference(error, request.request_id)
            return _refusal(request, name, error)
        whole = {f"{name}Result": result, "ResponseMetadata": {"RequestId": request.request_id}}
        if _wants_json(request):
            return _response(request, 200, as_json(result or {}))
        return _response(request, 200, as_xml(_endpoint(name), f"{name}Response", whole))

    async def run(self, call: IamCall) -> IamResult | None:
        """Authorise and execute an authenticated call as one transaction on its account.

        The call is repeated if the account changes concurrently. The action's own errors propagate.

        Returns:
            The action's result, or None if AWS defines no result for it.

        Raises:
            AccessDenied: The caller may not take the action.
            Overloaded: The account is being changed too often.
        """
        if call.identity.anonymous:
            return await self._perform(call)
        session = await self._directory.session_of(call.identity)
        if call.action not in _LEFT_TO_SESSIONS.get(session.issued_by, (call.action,)):
            raise AccessDenied(f"Cannot call {call.action} with the credentials of {session.issued_by}")
        account = _account_of(call)
        is_read = call.action.partition(":")[2].startswith(_READS)
        async with nullcontext() if is_read else self._changes.turn(account):
            for _ in range(TRIES_MAX):
                found = await self._directory.accounts.open(account)
                # after the account: if the commit succeeds, these are the caller's rights in the state that it replaces
                identity = await self._directory.refreshed(call.identity)
                attempt = replace(call, identity=identity, account=found.account, changes={})
                result = await self._perform(attempt)
                if not attempt.changes or await self._directory.accounts.commit(found, attempt.changes):
                    return result
        raise Overloaded(f"the account {account} is being changed too often; try again")

    async def _call(self, request: Request, name: str, parameters: Parameters, body: bytes) -> IamCall:
        if name not in SERVICES:
            raise InvalidAction(f"The action {name[:80]} is not offered here.")
        request.operation = f"{_endpoint(name)}_{re.sub('(?<=[a-z])(?=[A-Z])|(?<=.)(?=[A-Z][a-z])', '_', name).lower()}"
        request.resource = parameters.shown(_AUDITED)
        now_s, identity = self._directory.clock.now_ms() // 1000, ANONYMOUS
        if name != "AssumeRoleWithWebIdentity":
            identity = await self._verifier.verify_query(request.method, request.query, request.headers, body, now_s)
            if identity.anonymous:
                raise MissingAuthenticationToken("Request is missing Authentication Token")
        request.signed_by(identity)
        properties = request.properties(now_s * 1000, self._verifier.region)
        action, random = f"{SERVICES[name]}:{name}", self._directory.random
        return IamCall(action, identity, properties, parameters, Account(identity.owner), random, self._issuers)

    async def _perform(self, call: IamCall) -> IamResult | None:
        service, _, name = call.action.partition(":")
        if service == "iam":
            result = perform(ACTIONS[name], _as_tenant(call) if call.parameters.text("Tenant", "") else call)
            if name in entities.SETTING_TRUST:
                await entities.bind_trust(call, self._directory.stored_account)
            return result
        if service == "sts":
            result = await sts.ACTIONS[name](self._sts, call)
        else:
            call.require("*")
            check_not_narrowed(call)
            result = await tenants.ACTIONS[name](self._tenants, call)
        call.parameters.refuse_unread()
        return result


def late_refusal(request: Request, error: AmberioError) -> Response:
    """Return the response for an error that arises after an IAM request has been executed."""
    return _refusal(request, "", error)


def _account_of(call: IamCall) -> str:
    """Return the name of the account that a call reads or changes.

    The right to act on another account is checked here, so that only operators can occupy that account's queue.
    """
    if call.action.startswith("admin:") and call.action != "admin:ListTenants":
        call.require("*")
        return call.parameters.text("TenantName")
    if call.action.startswith("iam:") and (tenant := call.parameters.text("Tenant", "")):
        call.require("*", action="admin:ManageTenant")
        return tenant
    return call.identity.owner


def _as_tenant(call: IamCall) -> IamCall:
    """Authorise an operator's call with Amberio's parameter `Tenant`, and return it as if that tenant had made it."""
    call.require("*", action="admin:ManageTenant")
    check_not_narrowed(call)
    tenant = call.account.get(Tenant, call.account.name)
    return replace(call, identity=Identity(call.identity.access_key_id, tenant.name))


def _endpoint(name: str) -> str:
    return "sts" if name in sts.ACTIONS else "iam"


def _wants_json(request: Request) -> bool:
    return request.header(b"accept") == "application/json"


def _response(request: Request, status: int, body: bytes, headers: HeaderPairs = ()) -> Response:
    content_type = JSON_TYPE if _wants_json(request) else ("Content-Type", "text/xml")
    return Response(status, (content_type, ("x-amzn-RequestId", request.request_id), *headers), body, len(body))


def _refusal(request: Request, name: str, error: AmberioError) -> Response:
    if isinstance(error, InvalidAccessKeyId | InvalidToken):
        error = InvalidClientTokenId("The security token included in the request is invalid.")
    reply = error_responses.describe(error)
    request.error_code = reply.code
    described = {"Type": "Sender" if reply.status < 500 else "Receiver", "Code": reply.code, "Message": reply.message}
    whole = {"Error": described, "RequestId": request.request_id}
    body = as_json(whole) if _wants_json(request) else as_xml(_endpoint(name), "ErrorResponse", whole)
    return _response(request, reply.status, body, reply.headers)
