"""The model's rules for operator actions, most of which change nothing that users see.

The checks in these rules are the manual's preconditions, and an action that fails one is skipped. `sequences/actions/`
executes the actions.
"""

from collections.abc import Iterator
from functools import partial
from itertools import count
from typing import Final

from tracegen.amberio.model.request import Request, rule
from tracegen.amberio.model.rules.versions import is_locked
from tracegen.amberio.model.state import Snapshot, State
from tracegen.amberio.model.steps import ACCOUNTS, ROOT, Content, Step

FEATURE_OF: Final = {
    **dict.fromkeys(("RestartAll", "CutPower", "ChangeSetting", "ChangeAgreedSetting"), "restarts"),
    **dict.fromkeys(("RotateKey", "AbandonKey"), "key_rotation"),
    **dict.fromkeys(("BackUp", "Restore"), "disk_backups"),
    **dict.fromkeys(("ReplaceDisk", "Heal"), "repairs"),
    **dict.fromkeys(("AddNode", "RemoveNode", "ReplaceNode", "ChangeFactor"), "membership"),
    **dict.fromkeys(("ExchangeDisk", "ReplaceFailedDisk"), "disk_changes"),
    "SkewClocks": "wrong_clocks",
    "Recode": "erasure",
    "AwaitCollection": "eager_collection",
    "Drain": "administration",
}
NOT_ON_DISKS: Final = ("day", "learned", "disk_backup", "codes", "are_targets_up", "cloud")
"""The fields of `State` that keep their current values when the disks are restored from a backup."""


@rule("operator:PassDays")
def pass_days(request: Request) -> None:
    request.state.day += request["days"]


@rule("operator:RestartAll", "operator:CutPower", "operator:ChangeSetting", "operator:ChangeAgreedSetting")
@rule("operator:ReplaceDisk", "operator:Heal", "operator:Drain", "operator:AbandonKey", "operator:SkewClocks")
@rule("operator:ExchangeDisk", "operator:ReplaceFailedDisk", "operator:AwaitCollection")
def maintain(request: Request) -> None:
    """Check that the run has the feature for a maintenance action, and that the action's node is a member."""
    request.require(FEATURE_OF[request.step.name] in request.state.features, "the cluster is not set up for it")
    request.require(request["node"] in (None, *request.state.nodes), "it is not a member")


@rule("operator:RotateKey")
def rotate_key(request: Request) -> None:
    """Model a rotation of master keys: forget the backups and sessions that need an old key, so no step uses them."""
    maintain(request)
    request.state.backups.clear()
    if "default" in request["names"]:
        request.state.sessions.clear()
        lake = request.state.lake
        lake.urls = {url: each._replace(has_retired_key=True) for url, each in lake.urls.items()}


@rule("operator:Recode")
def recode(request: Request) -> None:
    maintain(request)
    request.state.codes = {request["bucket"]: request["code"]}


@rule("operator:BackUp")
def back_up(request: Request) -> None:
    maintain(request)
    request.check(request.state.buckets and not request.state.disk_backup, "one backup at a time, of some data")
    request.check(not request.state.outbox, "a restore would deliver these changes again")
    request.state.disk_backup = Snapshot(request.state.copy())


@rule("operator:Restore")
def restore(request: Request) -> None:
    backup = request.require(request.state.disk_backup, "there is no backup").state
    vars(request.state).update({name: each for name, each in vars(backup.copy()).items() if name not in NOT_ON_DISKS})
    request.state.disk_backup = None
    request.state.outdated, request.state.expired = dict.fromkeys(backup.outdated, ()), {}


@rule("operator:AddNode", "operator:RemoveNode", "operator:ReplaceNode", "operator:ChangeFactor")
def change_members(request: Request) -> None:
    maintain(request)
    state = request.state
    request.check(request["new"] not in state.nodes and request["factor"] != state.factor, "nothing would change")
    request.check(not request["is_dead"] or state.factor >= 3, "its slots would have no quorum")
    state.nodes = tuple(sorted({*state.nodes, request["new"]} - {request["node"], None}))
    state.factor = request["factor"] or state.factor
    request.check(len(state.nodes) >= max(state.factor, 3), "too few nodes would be left")


@rule("operator:RecreateBucket")
def recreate_bucket(request: Request) -> None:
    """Check that a bucket can be deleted and created again: it must exist, and object lock must allow emptying it.

    The state is changed not by this rule, but by the steps that `steps_of_recreation` yields.
    """
    bucket = request.require(request.state.buckets.get(request["bucket"]), "there is no such bucket")
    versions = (version for each in bucket.objects.values() for version in each)
    request.check(not any(is_locked(each, request.state.day, bypasses=True) for each in versions), "it is locked")


def steps_of_recreation(state: State, step: Step) -> Iterator[Step]:
    """Yield the steps that empty a bucket, delete it, and create it again as the step's `owner`.

    DeleteBucket is tried twice: first while the delete markers remain, and again after their removal.
    """
    bucket = state.buckets[step.parameters["bucket"]]
    by_root = partial(Step, step.number, ROOT, Bucket=bucket.name)
    bypasses = "object-lock" in bucket.settings or None
    for is_marker in (False, True):
        for key, versions in bucket.objects.items():
            for version in (each for each in versions if each.is_marker == is_marker):
                yield by_root("s3:DeleteObject", Key=key, VersionId=version.id, BypassGovernanceRetention=bypasses)
        yield by_root("s3:DeleteBucket")
    yield Step(step.number, step.parameters["owner"], "s3:CreateBucket", Bucket=bucket.name)


@rule("operator:FillBucket")
def fill_bucket(request: Request) -> None:
    """Check that `Bucket` names a bucket or a shared origin. The steps of `steps_of_filling` change the state."""
    request.require(request["Bucket"] in {*request.state.own_buckets, *request.state.cloud}, "there is no such bucket")


def steps_of_filling(state: State, step: Step) -> Iterator[Step]:
    """Yield the steps that put a small object at each of the step's `keys`, and then delete those in `deleted`.

    If the step has `stalls`, a list follows, which the background work for these writes overtakes.
    Server-chosen values are named after their steps, so each step needs its own number. Step 7 yields -700, -701, ...
    """
    name, numbers = step.parameters["Bucket"], count(-100 * step.number, -1)
    api, caller = ("cloud", ROOT) if name in state.cloud else ("s3", state.buckets[name].owner)
    caller = caller if caller in ACCOUNTS else ROOT  # Only the users of a tenant have keys.
    for position, key in enumerate(step.parameters.get("keys", ())):
        body = Content(step.number, 200 + position)
        yield Step(next(numbers), caller, f"{api}:PutObject", Bucket=name, Key=key, Body=body)
    for key in step.parameters.get("deleted", ()):
        yield Step(next(numbers), caller, f"{api}:DeleteObject", Bucket=name, Key=key)
    if api == "s3" and (stalls := step.parameters.get("stalls")):
        yield Step(next(numbers), caller, "s3:ListObjectsV2", Bucket=name, EncodingType="url", Stalls=stalls)


@rule("operator:CheckLateAttempt", "late:PutObject")
def late_attempt(request: Request) -> None:
    """Check the preconditions for testing a write's first attempt that arrives after its retry.

    The late attempt changes nothing, provided that the retry has succeeded and has started no background job. The
    bucket must therefore exist, and have no quota, lifecycle, notification or replication settings.
    """
    bucket = request.require(request.state.buckets.get(request["Bucket"]), "there is no such bucket")
    request.check({"quota", "lifecycle", "notification", "replication"}.isdisjoint(bucket.settings), "it has rules")


def steps_of_late_attempt(state: State, step: Step) -> Iterator[Step]:
    """Yield the steps that imitate a write's first attempt arriving after its retry.

    They are a put, as many changes of the object's tags as the step's parameter `writes` says, and the put again with
    the same invocation id.
    """
    by_root = partial(Step, step.number, ROOT, Bucket=step.parameters["Bucket"], Key="b")
    attempt = partial(by_root, Body=b"late", Extra={"amz-sdk-invocation-id": f"late-{step.number}"})
    yield attempt("s3:PutObject")
    for number in range(step.parameters["writes"]):
        yield by_root("s3:PutObjectTagging", Tagging={"TagSet": [{"Key": "number", "Value": str(number)}]})
    yield attempt("late:PutObject")
