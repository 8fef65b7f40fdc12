"""Random parameters for operator actions, and for the APIs that manage and monitor the cluster."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from tracegen.amberio.model.rules.nodes import BAD_CHANGES, INTERNAL
from tracegen.amberio.model.rules.operator import FEATURE_OF
from tracegen.amberio.model.state import MASTER_KEYS
from tracegen.amberio.model.steps import ACCOUNTS, ROOT, Document
from tracegen.amberio.sequences.draws.draw import Draw, draws
from tracegen.amberio.sequences.features import DISKS_PER_NODE, MACHINES

SETTINGS: Final = (("limits.cache_bytes", 1), ("limits.cache_bytes", 8192), ("advanced.list_page_paths", 2))
AGREED_SETTINGS: Final = ("healing.tombstone_grace_s", "encryption.rotation_grace_s")
CODES: Final = ("none", "rs 2+1", "rs 4+2", "replication 2", "lrc 4+2+2")


@draws("operator:PassDays", weight=5, feature="days")
def pass_days(draw: Draw) -> Document:
    return {"days": draw.pick(1, 1, 1, 2, 5)}


@draws("operator:RecreateBucket", weight=0.3)
def recreate_bucket(draw: Draw) -> Document:
    return {"bucket": draw.bucket().name, "owner": ACCOUNTS[draw.account == ACCOUNTS[0]]}


@draws("operator:CheckLateAttempt", weight=0.6, feature="retries")
def late_attempt(draw: Draw) -> Document:
    return {"Bucket": draw.bucket().name, "writes": draw.pick(1, 15, 16, 20)}


@draws("node:GetHealth", "node:GetReadiness", "node:GetMetrics", weight=0.5, feature="administration")
def nothing(draw: Draw) -> dict[str, Any]:
    draw.account = ROOT
    return {}


@draws("node:CallInternalApi", weight=3, feature="administration")
def call_internal_api(draw: Draw) -> Document:
    target, body, _ = draw.pick(*INTERNAL)
    return nothing(draw) | {"target": target, "body": body}


def _node(draw: Draw, **more: object) -> Document:
    return {"node": draw.existing(draw.state.nodes, "n9"), **more}


def _refused(draw: Draw) -> Document:
    draw.must_fail = True
    return {}


def _spare(draw: Draw) -> str:
    return min(MACHINES, key=lambda node: node in draw.state.nodes)


def _trace(draw: Draw) -> Document:
    node = draw.pick(*draw.state.nodes)
    return {"node": node, "name": draw.existing([f"{node}.1.ndjson"], "../config.yaml")}


_ACTIONS: Final[Mapping[str, tuple[float, Callable[[Draw], Document]]]] = {
    "RestartAll": (0.4, nothing),
    "CutPower": (0.6, nothing),
    "ChangeSetting": (0.5, lambda draw: dict(zip(("key", "value"), draw.pick(*SETTINGS), strict=True))),
    "ChangeAgreedSetting": (0.4, lambda draw: {"key": draw.pick(*AGREED_SETTINGS), "value": draw.rng.uniform(5, 6)}),
    "RotateKey": (0.7, lambda draw: {"names": draw.some(MASTER_KEYS), "version": draw.rng.getrandbits(32)}),
    "AbandonKey": (0.4, lambda draw: {"name": f"lost-{draw.rng.getrandbits(32)}"}),
    "BackUp": (1, nothing),
    "Restore": (1.5, nothing),
    "ReplaceDisk": (0.6, _node),
    "ExchangeDisk": (
        1.5,
        lambda draw: _node(draw, position=draw.rng.randrange(DISKS_PER_NODE), weight=draw.pick(0.5, 1, 3)),
    ),
    "ReplaceFailedDisk": (1.5, lambda draw: _node(draw, position=draw.rng.randrange(DISKS_PER_NODE))),
    "Heal": (0.8, lambda draw: _node(draw, corrupts_rows=draw.maybe())),
    "AddNode": (0.7, lambda draw: {"new": _spare(draw)}),
    "RemoveNode": (1, lambda draw: _node(draw, is_dead=draw.maybe())),
    "ReplaceNode": (0.7, lambda draw: _node(draw, new=_spare(draw), is_dead=draw.maybe())),
    "ChangeFactor": (1, lambda draw: {"factor": draw.pick(2, 3, 4)}),
    "Recode": (0.8, lambda draw: {"bucket": draw.bucket().name, "code": draw.pick(*CODES)}),
    "SkewClocks": (3, lambda draw: _node(draw, days=draw.pick(2, 20))),
    "Drain": (0.4, _node),
    "AwaitCollection": (15, nothing),
}
_ENDPOINTS: Final[Mapping[str, Callable[[Draw], Document]]] = {
    **dict.fromkeys(("GetOpenApi", "GetCluster", "GetMembership", "ListTraces"), nothing),
    "WatchCluster": _refused,  # it would take half a minute; the action Drain has a short one
    **dict.fromkeys(("ListMasterKeys", "RotateMasterKeys"), nothing),
    **dict.fromkeys(("GetNode", "HealNode", "ReloadNode", "ReadDiagnostics", "GetDurability"), _node),
    **dict.fromkeys(("ListNodeMasterKeys", "ListNodeTraces", "GetVerification", "GetVerificationReport"), _node),
    **dict.fromkeys(("GetExposure", "SaveCheckpoint", "VerifyRecovery"), nothing),
    **dict.fromkeys(("ExamineNode", "GetExamination"), _node),
    "GetIdentity": lambda draw: {"actions": "admin:GetCluster,admin:RestartNode"},
    "FinalizeUpgrade": lambda draw: {"dry_run": draw.maybe()},
    "AddDisk": lambda draw: _node(draw, path="relative") if draw.maybe() else _node(draw, path="/new", weight=0),
    **dict.fromkeys(("DrainDisk", "ReplaceDisk"), lambda draw: _node(draw, disk="99")),
    "DrainNode": lambda draw: _node(draw, draining=False),
    "RestartNode": lambda draw: _node(draw, incarnation=-1),
    "CountDurability": lambda draw: _node(draw, repairs=draw.maybe()),
    "GetObjectDurability": lambda draw: {"path": "{Bucket}/{Key}".format(**draw.version()[0])},
    "AbandonMasterKey": lambda draw: {"key_id": "0" * 16},
    "ChangeMembership": lambda draw: draw.pick(*BAD_CHANGES)[0] if draw.maybe(0.8) else {"dry_run": True},
    "PutMovePace": lambda draw: {"bytes_per_s": draw.pick(1, 10**7, 10**8)},
    "ReadTrace": _trace,
    # a node that has traces would start TLC
    "StartVerification": lambda draw: _node(draw, minutes=int(len(draw.state.nodes) == 1)),
}
for _name, (_weight, _parameters) in _ACTIONS.items():
    draws(f"operator:{_name}", weight=_weight, feature=FEATURE_OF[_name])(_parameters)
for _name, _parameters in _ENDPOINTS.items():
    draws(f"admin:{_name}", weight=0.7, feature="administration")(_parameters)
