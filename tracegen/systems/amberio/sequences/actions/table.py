"""All operator actions, and the checks that follow each."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from tracegen.systems.amberio.sequences.actions import bucket_rules, lakehouse, limits, nodes, recovery
from tracegen.systems.amberio.sequences.actions.operator import Operator

ACTIONS: Final[Mapping[str, Callable[..., Awaitable[None]]]] = {
    "AwaitArchive": recovery.await_archive,
    "PutDuringOutage": recovery.put_during_outage,
    "Rebuild": recovery.rebuild,
    "SetLoggedBuckets": recovery.set_logged_buckets,
    "GiveUpLog": recovery.give_up_log,
    "ReplaceLog": recovery.replace_log,
    "CheckAuditLog": limits.check_audit_log,
    "CheckRateLimits": limits.check_rate_limits,
    "CreateWarehouse": lakehouse.create_warehouse,
    "SwitchTargets": bucket_rules.switch_targets,
    "CheckAccessLog": bucket_rules.check_access_log,
    "PassDays": nodes.pass_days,
    "RestartAll": nodes.restart_all,
}
"""Each gets an `Operator` and the parameters of its step, and raises BrokenPromise."""

ONLINE: Final[tuple[str, ...]] = ()
"""The actions during which a cluster keeps serving."""

CLAIMS: Final[tuple[Callable[[Operator], Awaitable[None]], ...]] = (
    recovery.check_archive,
    recovery.check_log,
)
"""Each compares something that the cluster reports about itself with the truth, and raises BrokenPromise."""
