"""The model's rules for managing and monitoring the cluster (docs/operate/admin.md).

These rules predict only what holds during any fault. `sequences/actions/claims.py` checks the rest while no fault is in
progress.
"""

from collections.abc import Mapping
from typing import Final

from tracegen.amberio.model.patterns import ANY, PRESENT, Including, OneOf, Satisfying
from tracegen.amberio.model.principals import DENIED, authorize_admin, principal_of
from tracegen.amberio.model.request import INVALID, NOT_FOUND, Request, rule
from tracegen.amberio.model.rules.iam.sessions import identity_of
from tracegen.amberio.model.state import MASTER_KEYS
from tracegen.amberio.model.steps import ANONYMOUS, ROOT, Chosen, Document

CONFLICT: Final = "409 MembershipConflict"
_REPORT: Final = Including({"is_draining": ANY, "incarnation": PRESENT, "disks": PRESENT})
_ON_DEMAND: Final[Document] = {"is_continuous": False, "refusals": []}
_KEYS: Final = {"keys": PRESENT, "missing": [], "resealed": ANY, "obstacles": ANY}
_NO_SECRETS: Final = Satisfying("free of secrets", lambda found: found and "secret-of-" not in str(found))
RESPONSES: Final[Mapping[str, object]] = {
    "GetOpenApi": Including({"openapi": PRESENT, "paths": PRESENT}),
    "GetCluster": Including({"cluster_id": Chosen(0, "cluster_id"), "nodes": PRESENT}),
    "WatchCluster": Satisfying("server-sent events", lambda body: body.startswith(b'data: {"cluster_id"')),
    **dict.fromkeys(("GetNode", "DrainNode", "RestartNode"), _REPORT),
    **dict.fromkeys(("GetExposure", "SaveCheckpoint"), Including({"summary": PRESENT})),
    "FinalizeUpgrade": {"before": 8, "version": 8},
    "VerifyRecovery": Including({"problems": ANY}),
    "HealNode": Including({"is_running": True}),
    "ExamineNode": {"is_running": True, "findings": []},
    "GetExamination": {"is_running": ANY, "findings": ANY},
    "ReloadNode": {"refused": [], "restart_needed": ANY, "missing_keys": ANY},
    "ReadDiagnostics": _NO_SECRETS,
    **dict.fromkeys(("CountDurability", "GetDurability"), Including({"objects": PRESENT})),
    **dict.fromkeys(("ListMasterKeys", "RotateMasterKeys"), _KEYS),
    "ListNodeMasterKeys": dict.fromkeys(MASTER_KEYS, PRESENT),
    "GetVerification": {
        **_ON_DEMAND,
        "stage": ANY,
        "verdict": OneOf((None, Including({"status": OneOf(("unchecked", "accepted"))}))),
    },
}
_RIGHTS: Final = {
    "GetExposure": "admin:GetCluster",
    "WatchCluster": "admin:GetCluster",
    "GetExamination": "admin:ExamineNode",
    "ListNodeTraces": "admin:ListTraces",
    "ListNodeMasterKeys": "admin:ListMasterKeys",
    "GetVerificationReport": "admin:GetVerification",
}
BAD_CHANGES: Final[tuple[tuple[Document, str], ...]] = (
    ({"factor": 0}, INVALID),
    ({"factor": 9}, CONFLICT),
    ({"factor": 3, "write_quorum": 1}, INVALID),
    ({"nodes": [{"node": "n9", "state": "active"}]}, INVALID),
    ({"nodes": [{"node": "n 9", "state": "active", "address": "n9:1"}]}, INVALID),
    ({"nodes": [{"node": "n9", "state": "active", "address": "n9"}]}, INVALID),
    ({"nodes": [{"node": "n9", "state": "active", "address": "n9:1", "replaces": "n8"}]}, INVALID),
    ({"nodes": [{"node": "n1", "rack": "\n"}]}, INVALID),
)
INTERNAL: Final[tuple[tuple[str, Document | None, str | Document], ...]] = (
    ("drain", None, {"node_id": PRESENT}),
    ("drain", {"draining": False}, {"draining": False}),
    ("cluster?node={node}", None, {"configuration": PRESENT}),
    ("cluster?node=n9", None, INVALID),
    ("admin", {"name": "Nothing", "params": {}}, {"status": 400}),
    ("admin", {"name": "GetNode", "params": {"node": "n9"}}, {"status": 400}),
    ("slots/9/heal/slotlets", None, INVALID),
    ("slots/0/heal/slotlets?prefix_len=5", None, INVALID),
    ("slots/0/heal/slotlets", None, {"slot_id": 0, "prefix_len": 2}),
    ("slots/0/heal/heads", {"prefixes": list("0123456789abcdef")}, {"slot_id": 0}),
    ("slots/0/heal/heads", {"prefixes": ["g"]}, INVALID),
    ("slots/0/heal/repair", {"source_node_id": "n9"}, INVALID),
    ("slots/0/heal/repair", {"source_node_id": "n1", "paths": list("abcdef")}, INVALID),
    ("slots/0/heads/never", None, NOT_FOUND),
    ("slots/0/parts/nonsense", None, INVALID),
    (f"slots/0/parts/{0:064}", None, NOT_FOUND),
)
"""The test calls of the nodes' internal API.

Each has a relative URL, the body of a POST (None for a GET), and the expected error or some fields of the response.
"""


def _authorize(request: Request) -> None:
    authorize_admin(request, _RIGHTS.get(request.step.name, ""))
    request.check(request["node"] in (None, *request.state.nodes), NOT_FOUND)


@rule(*(f"admin:{name}" for name in RESPONSES))
def respond(request: Request) -> object:
    _authorize(request)
    if request.step.name == "GetCluster" and request.state.is_recovered:  # Each recovery makes a cluster with a new id.
        return Including({"cluster_id": PRESENT, "nodes": PRESENT})
    return RESPONSES[request.step.name]


@rule("admin:AbandonMasterKey")
def abandon_master_key(request: Request) -> None:
    """Predict that AbandonMasterKey fails, because no master key is missing between operator actions."""
    _authorize(request)
    request.fail(INVALID)


@rule("admin:AddDisk", "admin:DrainDisk", "admin:ReplaceDisk")
def change_disks(request: Request) -> None:
    """Predict the error of an invalid request to add, drain or replace a disk.

    Generated requests are always invalid. Valid changes are made only within `operator:` steps.
    """
    _authorize(request)
    request.may_fail("409 DiskConflict")  # the node keeps its data in memory
    request.may_fail(INVALID)  # the same, relayed by another node
    request.fail(INVALID if request.step.name == "AddDisk" else NOT_FOUND)


@rule("admin:GetVerificationReport")
def get_verification_report(request: Request) -> object:
    """Predict the request for the report of the cluster's own trace verification.

    On several nodes the result is NotFound, because steps start a verification only on a single node. There, the report
    is optional, because only a real node has traces.
    """
    _authorize(request)
    request.check(len(request.state.nodes) == 1, NOT_FOUND)
    request.may_fail(NOT_FOUND)
    return PRESENT


@rule("admin:GetIdentity")
def get_identity(request: Request) -> Document:
    caller = principal_of(request)
    request.require(caller.account != ANONYMOUS, DENIED)
    allowed = [action for action in request["actions"].split(",") if caller.may(action, "*", ROOT)]
    arn = identity_of(request, caller)["Arn"]
    return {"arn": arn, "account": caller.account, "allowed": allowed, "node": PRESENT, "time_ms": PRESENT}


@rule("admin:ListTraces", "admin:ListNodeTraces", "admin:ReadTrace")
def read_traces(request: Request) -> object:
    _authorize(request)
    if len(request.state.nodes) == 1:  # it may write no trace
        request.may_fail(INVALID)
    request.check(request["name"] != "../config.yaml", INVALID)
    return ANY if request["name"] else PRESENT


@rule("admin:StartVerification")
def start_verification(request: Request) -> Document:
    _authorize(request)
    request.check(request["minutes"] > 0, INVALID)
    return {**_ON_DEMAND, "stage": PRESENT}


@rule("admin:GetObjectDurability")
def get_object_durability(request: Request) -> object:
    _authorize(request)
    name, _, key = request["path"].partition("/")
    request.check(name in request.state.buckets and key in request.state.buckets[name].objects, NOT_FOUND)
    return Including({"kinds": Including({"keys": Including({"damaged": 0})})})


@rule("admin:GetMembership")
def get_membership(request: Request) -> object:
    _authorize(request)
    nodes, factor = set(request.state.nodes), request.state.factor
    members = Satisfying(
        f"slots only on {nodes}", lambda found: {each["member"]["node"] for each in found if each["slots"]} <= nodes
    )
    return Including({"is_stable": True, "factor": factor, "write_quorum": factor // 2 + 1, "members": members})


@rule("admin:ChangeMembership")
def change_membership(request: Request) -> Document:
    """Predict the error of an invalid membership change, or the empty plan of a request that changes nothing.

    Valid changes are made only within `operator:` steps.
    """
    _authorize(request)
    for change, error in BAD_CHANGES:
        request.check(request.step.parameters != change, error)
    return {"epoch": PRESENT, "size_bytes": 0, "at_least_s": 0}


@rule("admin:PutMovePace")
def put_pace(request: Request) -> Document:
    _authorize(request)
    request.check(request["bytes_per_s"] >= 1024, INVALID)
    return {"bytes_per_s": request["bytes_per_s"], "is_paused": False, "dead_after_s": 0}


@rule("node:GetHealth", "node:GetReadiness")
def get_health(request: Request) -> Document:
    return dict.fromkeys(("status", "timestamp", "checks"), PRESENT)


@rule("node:GetMetrics")
def get_metrics(request: Request) -> object:
    request.require(principal_of(request).is_root, DENIED)
    return _NO_SECRETS


@rule("node:CallInternalApi")
def call_internal_api(request: Request) -> object:
    """Predict a call of the nodes' internal API from the table `INTERNAL`.

    Callers other than root are denied, because only the operator knows the cluster's secret.
    """
    request.require(request.step.caller == ROOT, DENIED)
    result = next(result for *asked, result in INTERNAL if asked == [request["target"], request["body"]])
    return request.fail(result) if isinstance(result, str) else Including(result)
