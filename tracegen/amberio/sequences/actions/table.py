"""All operator actions, and the checks that follow each."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from tracegen.amberio.model.outages import steps_of_outage, steps_of_pin
from tracegen.amberio.model.rules.exclusive import steps_of_conflict
from tracegen.amberio.model.rules.operator import steps_of_filling, steps_of_late_attempt, steps_of_recreation
from tracegen.amberio.model.rules.origins import SHORT_TTL_S
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.actions import (
    bucket_rules,
    claims,
    disks,
    lakehouse,
    limits,
    master_keys,
    nodes,
    origins,
    recovery,
    site,
)
from tracegen.amberio.sequences.actions.operator import ModelOperator

ACTIONS: Final[Mapping[str, Callable[..., Awaitable[None]]]] = {
    "AwaitArchive": recovery.await_origin,
    "AwaitTtl": lambda operator: asyncio.sleep(SHORT_TTL_S),
    "AwaitCollection": nodes.await_collection,
    "AwaitEviction": lambda operator: asyncio.sleep(recovery.EVICTED_S),
    "CycleOrigin": origins.cycle_origin,
    "AttachExclusive": origins.attach,
    "ChangeExclusive": origins.change,
    "FlushExclusive": origins.flush,
    "ManageExclusive": origins.manage,
    "DetachExclusive": origins.detach,
    "CutUplink": origins.cut_uplink,
    "RepairUplink": origins.repair_uplink,
    "PutDuringOutage": recovery.put_during_outage,
    "LoseSite": site.lose_site,
    "SetLoggedBuckets": recovery.set_logged_buckets,
    "GiveUpLog": recovery.give_up_log,
    "ReplaceLog": recovery.replace_log,
    "CheckAuditLog": limits.check_audit_log,
    "CheckRateLimits": limits.check_rate_limits,
    "CreateWarehouse": lakehouse.create_warehouse,
    "SwitchTargets": bucket_rules.switch_targets,
    "CheckAccessLog": bucket_rules.check_access_log,
    "PassDays": nodes.pass_days,
    "SkewClocks": nodes.skew_clocks,
    "RestartAll": nodes.restart_all,
    "CutPower": nodes.cut_power,
    "ChangeSetting": nodes.change_setting,
    "ChangeAgreedSetting": nodes.change_agreed_setting,
    "Drain": nodes.drain,
    "BackUp": ModelOperator.back_up,
    "Restore": nodes.restore,
    "ReplaceDisk": nodes.replace_disk,
    "ExchangeDisk": disks.exchange_disk,
    "ReplaceFailedDisk": disks.replace_failed_disk,
    "Heal": nodes.heal,
    **dict.fromkeys(("AddNode", "RemoveNode", "ReplaceNode", "ChangeFactor"), nodes.change_members),
    "Recode": nodes.recode,
    "RotateKey": master_keys.rotate,
    "AbandonKey": master_keys.abandon,
}
"""The function that executes each `operator:` step, by the step's name.

Each function receives a `ModelOperator` and the step's parameters, and raises `BrokenPromise` if a check fails.
"""

ONLINE: Final[tuple[str, ...]] = (
    *("ChangeSetting", "Recode", "RotateKey", "ReplaceDisk", "ReplaceFailedDisk"),
    *("AddNode", "RemoveNode", "ReplaceNode", "ChangeFactor"),
)
"""The actions during which a cluster of three or more nodes keeps serving, so that later steps overlap them."""

ALWAYS_ONLINE: Final = ("ExchangeDisk",)
"""The actions during which even a single node keeps serving requests."""

EXTERNAL: Final = ("SwitchTargets",)
"""The actions that change nothing in a cluster, which is therefore not read back after them."""

LAZY: Final = ("AttachExclusive", "ChangeExclusive", "FlushExclusive", "LoseSite")
"""The actions after which only the origins are read back, and not the whole cluster.

This lets the next steps encounter transfers in progress, and objects that are not cached.
"""

UNOBTRUSIVE: Final = ("AwaitCollection", "AwaitEviction", "FillBucket", "ManageExclusive", "CutUplink", "RepairUplink")
"""The actions that are taken like a client's request: during faults and other actions, and without a read-back."""

SCRIPTS: Final = {
    "WriteAtOrigin": steps_of_conflict,
    "CheckOutage": steps_of_outage,
    "CheckPin": steps_of_pin,
    "RecreateBucket": steps_of_recreation,
    "FillBucket": steps_of_filling,
    "CheckLateAttempt": steps_of_late_attempt,
}
"""The actions that consist of ordinary steps, each with the function that yields those steps."""

CLAIMS: Final[tuple[Callable[[ModelOperator], Awaitable[None]], ...]] = (
    recovery.check_origin_contents,
    recovery.check_log,
    claims.check_all,
    master_keys.check_keys,
)
"""The checks that compare the cluster's reports about itself with the truth. A failure raises `BrokenPromise`."""


def awaits_action(step: Step) -> bool:
    """Return whether a step must wait for a background operator action, whose progress would affect its result."""
    is_about_nodes = "node" in step.parameters or step.name.endswith(
        ("Membership", "MasterKeys", "Traces", "Configuration", "Statistics")
    )
    has_sealed_result = step.api == "sts" or step.operation == "sharing:Query"
    return has_sealed_result or (step.api == "admin" and is_about_nodes)
