"""The policy simulator, which asks the evaluator that real requests go through.

As in AWS, a bucket's policy counts only if the call supplies it. `Reason` in each result is our addition.
"""

import re
from dataclasses import replace
from functools import partial
from itertools import product
from typing import Final

from impl.access.authorizer import is_own, request_of
from impl.access.evaluator import Protection, evaluate
from impl.access.iam import principals
from impl.access.iam.errors import InvalidInput, NoSuchEntity
from impl.access.iam.records import Group, Role, User
from impl.access.names import S3_ARN, iam_arn
from impl.access.policy import Decision, Policy, parse, parse_identity
from impl.access.policy_conditions import Context, RequestProperties
from impl.access.principal import BOUNDARY, Limit, Principal
from impl.api.iam.call import IamCall, check_quota, parsed
from impl.api.iam.wire import IamResult

CASES_MAX: Final = 200
POLICIES_MAX: Final = 10
WORK_BYTES_MAX: Final = 1024 * 1024
"""The limit on a simulation's work: policy bytes, times cases, times the most values of any condition key.

The limit is needed because a simulation runs on the event loop.
"""


def simulate(call: IamCall) -> IamResult:
    """Evaluate each requested action on each requested resource, and return a page of the decisions.

    This function handles SimulatePrincipalPolicy and SimulateCustomPolicy.

    Raises:
        InvalidInput: The simulation has no cases or is too large, or `ResourceOwner` is malformed.
    """
    parameters, principal = call.parameters, _principal(call)
    if boundary := _policies(call, "PermissionsBoundaryPolicyInputList"):
        principal = replace(principal, limits=(Limit(BOUNDARY, boundary),))
    if caller := parameters.text("CallerArn", ""):
        principal = replace(principal, names=frozenset({caller}))
    actions, resources = parameters.texts("ActionNames"), parameters.texts("ResourceArns") or ("*",)
    if not 1 <= len(actions) * len(resources) <= CASES_MAX:
        raise InvalidInput(f"{len(actions)} actions on {len(resources)} resources; 1 to {CASES_MAX} cases are allowed.")
    own, document = iam_arn(call.account.name, "root"), parameters.text("ResourcePolicy", "")
    bucket = resources[0].removeprefix(S3_ARN).partition("/")[0]
    policy = parsed(parse, document.encode(), bucket) if document else None
    protection = Protection(parameters.text("ResourceOwner", own) == own, policy)
    cases = ((f"{number:04d}", case) for number, case in enumerate(product(actions, resources)))
    given = {} if protection.is_own else _of_owner(parameters.text("ResourceOwner"))
    known = {**principal.context, **given, **_context(call)}
    _check_work([*principal.all_policies, *filter(None, [policy])], len(actions) * len(resources), known)
    properties = RequestProperties(call.properties.at_ms, call.properties.region, connection=None)
    result_of = partial(_result, replace(principal, context=known), protection, properties)
    return call.page("EvaluationResults", cases, result_of)


def context_keys(call: IamCall) -> IamResult:
    """Return the sorted names of the condition keys that the supplied policies, and any named entity's, use.

    This function handles GetContextKeysForPrincipalPolicy and GetContextKeysForCustomPolicy.
    """
    statements = (statement for policy in _principal(call).all_policies for statement in policy.statements)
    return {"ContextKeyNames": sorted({key for statement in statements for key in statement.keys})}


def _check_work(policies: list[Policy], cases: int, known: Context) -> None:
    values = max([1, *(len(value) for value in known.values() if isinstance(value, tuple))])
    if (size_bytes := sum(policy.size_bytes for policy in policies)) * cases * values > WORK_BYTES_MAX:
        raise InvalidInput(f"{cases} cases and {values} values are too many for {size_bytes} bytes of policies.")


def _principal(call: IamCall) -> Principal:
    given, is_operator = _policies(call, "PolicyInputList"), call.identity.principal.is_operator
    if call.action.endswith("CustomPolicy"):
        return Principal(call.account.name, "", frozenset(), {}, given, is_operator=is_operator)
    arn = call.parameters.text("PolicySourceArn")
    holder = call.account.at(User, arn) or call.account.at(Group, arn) or call.account.at(Role, arn)
    if holder is None:
        raise NoSuchEntity(f"There is no user, group or role {arn}.")
    principal = principals.of_holder(call.account, holder, is_operator)
    return replace(principal, policies=(*(principal.policies or ()), *given))


def _policies(call: IamCall, name: str) -> tuple[Policy, ...]:
    documents = call.parameters.texts(name)
    check_quota(name, documents, POLICIES_MAX)
    return tuple(parsed(parse_identity, text, f"{name}.{number}") for number, text in enumerate(documents, 1))


def _of_owner(arn: str) -> Context:
    if (match := re.fullmatch(r"arn:aws:iam::([0-9]{12}):root", arn)) is None:
        raise InvalidInput(f"ResourceOwner is {arn[:200]}; use arn:aws:iam::ACCOUNT:root")
    return dict.fromkeys(("aws:resourceaccount", "s3:resourceaccount"), match[1])


def _context(call: IamCall) -> Context:
    known: dict[str, str | tuple[str, ...]] = {}
    for member in call.parameters.members("ContextEntries", ".ContextKeyName"):
        values = call.parameters.texts(f"{member}.ContextKeyValues")
        is_list = call.parameters.text(f"{member}.ContextKeyType", "string").endswith("List") or len(values) != 1
        known[call.parameters.text(f"{member}.ContextKeyName").lower()] = values if is_list else values[0]
    return known


def _result(
    principal: Principal, protection: Protection, properties: RequestProperties, case: tuple[str, str]
) -> IamResult:
    action, resource = case
    request = request_of(principal, action, resource, principal.account, properties)
    verdict = evaluate(principal, request, protection if is_own(principal, action) else Protection(is_own=False))
    tested = {key for policy in principal.all_policies for statement in policy.about(action) for key in statement.keys}
    by_boundary = [policy.decide(request) for limit in principal.limits for policy in limit.policies]
    boundary = {"AllowedByPermissionsBoundary": max(by_boundary) is Decision.ALLOW} if by_boundary else None
    return {
        "EvalActionName": action,
        "EvalResourceName": resource,
        "EvalDecision": verdict.outcome,
        "MatchedStatements": [] if verdict.policy is None else [{"SourcePolicyId": verdict.policy.label}],
        "MissingContextValues": sorted(key for key in tested if key.lower() not in request.context),
        "PermissionsBoundaryDecisionDetail": boundary,
        "Reason": verdict.reason,
    }
