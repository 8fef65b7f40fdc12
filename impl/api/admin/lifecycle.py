"""A preview of what a bucket's lifecycle rules would do. It uses the worker's own logic, and changes nothing."""

from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from impl.api.admin.endpoints import endpoint
from impl.base.s3_errors import NoSuchLifecycleConfiguration
from impl.services.buckets.service import Buckets
from impl.services.jobs.lifecycle import Lifecycle
from impl.services.objects.versions import global_id_of, version_text
from impl.services.rules.bucket import Bucket
from impl.services.rules.lifecycle import Action, LifecycleConfiguration

UPLOADS_MAX: Final = 10_000
_NEEDS: Final = ("s3:GetLifecycleConfiguration", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads")


class LifecycleQuestion(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request for the lifecycle actions that will be due in a bucket `in_days` days from now.

    If `disabled` is true, disabled rules are treated as enabled. `after` is the previous page's `next_after`.
    """

    bucket: str
    in_days: Annotated[int, msgspec.Meta(ge=0, le=36_500)] = 0
    disabled: bool = False
    after: str | None = None


class LifecycleStep(msgspec.Struct, frozen=True):
    """An action that a lifecycle rule would take on an object version or a multipart upload.

    `version` is the id of the version or upload. `held_by` names what blocks the action, or is "" if nothing does.
    """

    key: str
    version: str
    action: Action
    due_ms: int
    rule: str
    why: str
    held_by: str = ""


class LifecycleSteps(msgspec.Struct, frozen=True):
    """A page of the lifecycle actions that are due in a bucket.

    A page may be empty, so continue from `next_after` until that is null. The first page also covers up to 10,000
    multipart uploads.
    """

    steps: list[LifecycleStep]
    next_after: str | None


class LifecycleAdmin:
    """The section of the admin API that previews lifecycle rules, for which S3 has no operation."""

    def __init__(self, buckets: Buckets, lifecycle: Lifecycle) -> None:
        self._buckets = buckets
        self._lifecycle = lifecycle

    @endpoint("GET", "/buckets/{bucket}/lifecycle", "GetLifecycleSteps", needs=_NEEDS)
    async def explain(self, params: LifecycleQuestion) -> LifecycleSteps:
        """List what the lifecycle rules would do to a bucket's current contents, and why. Nothing is changed."""
        bucket, lifecycle = await self._bucket(params), self._lifecycle
        at_ms = lifecycle.now_ms + params.in_days * lifecycle.schedule(bucket).day_ms
        steps = await self._of_uploads(bucket, at_ms) if params.after is None else []
        page = await lifecycle.page(bucket, params.after)
        for path, head in page.items:
            for step, held_by in reversed([due async for due in lifecycle.due(bucket, path, head, at_ms)]):
                global_id = await global_id_of(self._buckets.node, path, step.version)
                key, version = path.partition("/")[2], version_text(step.version, global_id or "")
                steps.append(LifecycleStep(key, version, step.action, step.due_ms, step.rule, step.why, held_by))
        return LifecycleSteps(steps, page.next_after)

    async def _bucket(self, params: LifecycleQuestion) -> Bucket:
        bucket = await self._buckets.require(params.bucket)
        if (configured := bucket.documents.lifecycle) is None:
            raise NoSuchLifecycleConfiguration()
        if params.disabled:
            configured = LifecycleConfiguration(tuple(replace(rule, status="Enabled") for rule in configured.rule))
        return bucket.with_documents(lifecycle=configured)

    async def _of_uploads(self, bucket: Bucket, at_ms: int) -> list[LifecycleStep]:
        steps = []
        async for path, key, step in self._lifecycle.overdue_uploads(bucket, at_ms):
            steps.append(LifecycleStep(key, path.rpartition("/")[2], step.action, step.due_ms, step.rule, step.why))
            if len(steps) == UPLOADS_MAX:
                break
        return steps
