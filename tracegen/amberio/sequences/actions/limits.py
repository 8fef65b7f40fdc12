"""Checks of what no single response shows: that rate limits apply, and that the audit log is complete."""

import asyncio
import re
from collections import Counter
from typing import Final

from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.model.request import RULES
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.actions.operator import ModelOperator

EVENTS_MAX: Final = 1000
_ON_OBJECTS: Final = re.compile(r"s3:(\w+Objects?(Tagging)?|\w*Upload\w*)")
_KEEP_THE_NODE: Final = ("PassDays", "CheckAuditLog", "CheckRateLimits")


async def check_rate_limits(operator: ModelOperator) -> None:
    """Check that the server throttles each account that has a limit on requests per second.

    The check sends 1.5 seconds' worth of requests. The allowed burst is one second's worth, so they must take at least
    half a second.

    Raises:
        BrokenPromise: The requests finished sooner.
    """
    clock = asyncio.get_running_loop().time
    await operator.call("admin:ListRateLimits")  # a node that has just started may not have read them
    for account, limit in (operator.state.rate_limits or {}).items():
        began_s, count = clock(), limit.get("requests_per_s", 0) * 3 // 2
        for _ in range(count):
            await operator.requests.execute(Step(0, account, "s3:HeadBucket", Bucket="absent"), operator.state)
        if count and clock() - began_s < 0.5:
            raise BrokenPromise(f"a rate limit is exceeded: {count} requests of {account} in {clock() - began_s:.2f} s")


async def check_audit_log(operator: ModelOperator) -> None:
    """Check that the audit log has an event for each change and denial since the node may last have restarted.

    Earlier steps are ignored, because a simulated node keeps its audit log in memory.

    Raises:
        BrokenPromise: An event is missing.
    """
    wanted = Counter[tuple[str, str]]()
    for step, reply, *_ in operator.requests.observed:
        name, rule = f"{step.api}{step.name}".lower(), RULES.get(step.operation)
        if step.api == "operator" and step.name not in _KEEP_THE_NODE:
            wanted.clear()
        elif step.api not in ("s3", "admin", "iam") or step.via or not rule:
            continue
        elif reply.error in ("403 AccessDenied", "403 QuotaExceeded") and isinstance(step.caller, str):
            wanted["denial", name] += 1
        elif not (reply.error or rule.is_read or "BypassGovernanceRetention" in step.parameters):
            wanted["object" if _ON_OBJECTS.fullmatch(step.operation) else "change", name] += 1
    events = (await operator.call("admin:ListAuditEvents", limit=EVENTS_MAX))["events"]
    missing = wanted - Counter((each["kind"], each["operation"].replace("_", "")) for each in events)
    if missing and len(events) < EVENTS_MAX:
        raise BrokenPromise(f"the audit log lacks these events: {dict(missing)}")
