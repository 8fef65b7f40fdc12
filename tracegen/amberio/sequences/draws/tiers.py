"""Random parameters for the default origin, the log tier, site loss, and backups of the configuration."""

from dataclasses import replace
from functools import partial
from typing import Any, Final

from tracegen.amberio.model.lakehouse import WAREHOUSE
from tracegen.amberio.model.rules.tiers import PAST_READS
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import Chosen, Document
from tracegen.amberio.sequences.draws.draw import BUCKETS, DRAWS, Draw, draws

FUTURE_SEQ: Final = 2**52
DAMAGED_BACKUPS: Final = [{path: {"attributes": [], "body": "ew=="}} for path in ("photos/a", "/b/photos")]


@draws("admin:GetShippingStatus", weight=0.2, feature="archive")
@draws("operator:AwaitArchive", weight=0.7, feature="archive")
@draws("admin:GetLogStatus", "admin:RunRestoreDrill", feature="log_tier")
@draws("operator:ReplaceLog", "operator:GiveUpLog", weight=0.2, feature="log_tier")
@draws("admin:ExportConfiguration", weight=2, feature="backups")
def no_parameters(draw: Draw) -> Document:
    draw.account = ""
    return {}


@draws("operator:LoseSite", weight=1.5, feature="site_loss")
def lose_site(draw: Draw) -> Document:
    """Draw the parameters of `operator:LoseSite`, the loss of all disks and the recovery from the origin.

    A recovery takes over the origin's fence after 3 s, so interruptions are drawn both before and after that time.
    """
    draw.needs(any(each.objects for each in draw.state.buckets.values()), "s3:PutObject")
    return {
        "nodes": draw.pick(1, 2, 3, 4) if draw.uses("resizing", 0.8) else None,
        "returns": draw.uses("returning_site", 0.5) or None,
        "loses_log": draw.sometimes(True, share=0.5),
        "killed_after_s": draw.sometimes(round(draw.rng.uniform(*draw.pick((0.01, 3), (3, 4))), 3), share=0.4),
    }


@draws("s3:RestoreObject", weight=3, feature="eviction")
def restore_object(draw: Draw) -> Document:
    named, _ = draw.version_with(lambda each: each.restored_until is not None)
    return named | {"RestoreRequest": {"Days": draw.pick(1, 1, 2, 3, 0)}}


def any_path(draw: Draw) -> dict[str, Any]:
    return {"Bucket": (bucket := draw.bucket()).name, "Key": draw.key(bucket)}


@draws("admin:ShipToOrigin", "admin:RestoreFromOrigin", weight=2, feature="archive")
def any_path_by_admin(draw: Draw) -> Document:
    return {"path": "{Bucket}/{Key}".format_map(any_path(draw)), **no_parameters(draw)}


@draws("admin:ResolveQuarantine", weight=1.2, feature="archive")
def resolve_quarantine(draw: Draw) -> Document:
    return {**any_path_by_admin(draw), "decision": draw.pick("retry", "drop")}


@draws("archive:ListIndex", feature="archive")
def list_index(draw: Draw) -> Document:
    path = any_path(draw)
    return path | {"Key": path["Key"][: draw.pick(0, 0, 2, 3)], "limit": draw.pick(1, 2, 1000)}


@draws("operator:PutDuringOutage", weight=0.7, feature="archive")
def put_during_outage(draw: Draw) -> Document:
    return any_path(draw) | {"Body": draw.content(), "fault": draw.pick("refuses", "silent", "throttle", "key", "key")}


draws("admin:ReleaseLog", weight=2, feature="log_tier")(lambda draw: {"seq": draw.pick(0, 1, 5, FUTURE_SEQ, -1)})
draws("admin:ForgetLog", weight=1, feature="log_tier")(lambda draw: {"name": draw.pick("amberio-log", "other")})
draws("operator:SetLoggedBuckets", weight=0.5, feature="log_tier")(lambda draw: {"names": draw.some(BUCKETS, 2)})


def _of_log(draw: Draw, state: State) -> Draw:
    """Return a `Draw` that sees the logged buckets of `state`, and only rarely its other buckets."""
    buckets = {name: each for name, each in state.own_buckets.items() if state.is_logged(name) or draw.maybe(0.1)}
    return Draw(draw.rng, replace(state, buckets=buckets))


def read_the_past(name: str, draw: Draw) -> Document:
    """Draw the parameters of the S3 read `name` at a past sequence number of the log.

    The read usually names objects that existed at that point, and sometimes objects that exist now.
    """
    at = draw.existing(draw.state.history, FUTURE_SEQ, "first", share=0.95)
    then = _of_log(draw, draw.state.history[at].state if isinstance(at, Chosen) and draw.maybe(0.8) else draw.state)
    drawn = {field: each for field, each in DRAWS[f"s3:{name}"].parameters(then).items() if "Since" not in field}
    draw.account = then.account
    return drawn | {"at": at}


for _name in PAST_READS:
    draws(f"past:{_name}", weight=5 if _name == "GetObject" else 1, feature="log_tier")(partial(read_the_past, _name))


@draws("admin:RehydrateBucket", feature="log_tier")
def key_range(draw: Draw) -> dict[str, Any]:
    return {
        "bucket": (bucket := _of_log(draw, draw.state).bucket()).name,
        "prefix": draw.key(bucket)[: draw.pick(0, 0, 1, 3)],
    }


@draws("admin:RestoreBucket", weight=2, feature="log_tier")
def restore_bucket(draw: Draw) -> Document:
    if "logged_tables" in draw.state.features and draw.maybe(0.7):
        points = [at for at, each in draw.state.history.items() if each.state.lake.warehouse]
        draw.needs(draw.state.lake.warehouse, "operator:CreateWarehouse")
        draw.needs(points, "admin:RunRestoreDrill")
        return {"bucket": WAREHOUSE, "at": draw.existing(points, FUTURE_SEQ)}
    return key_range(draw) | {"at": draw.existing(draw.state.history, FUTURE_SEQ), "dry_run": draw.sometimes(True)}


@draws("admin:ImportConfiguration", weight=5, feature="backups")
def import_configuration(draw: Draw) -> Document:
    usable = [name for name, each in draw.state.backups.items() if each.state.buckets]
    if not usable or draw.maybe(0.1):
        return {"backup": {"format": 1, "registers": draw.pick(*DAMAGED_BACKUPS)}}
    backup = {"format": 1, "registers": draw.pick(*usable)}
    return {"backup": backup, "replace": draw.maybe(), "dry_run": draw.maybe(0.2)}
