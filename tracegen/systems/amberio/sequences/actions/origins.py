"""An exclusive origin from start to end: attached, moved, flushed and detached (docs/operate/archive.md)."""

from tracegen.systems.amberio.model.patterns import Satisfying
from tracegen.systems.amberio.model.rules.origins import ORIGIN_KEY
from tracegen.systems.amberio.scripting import expect
from tracegen.systems.amberio.sequences.actions.operator import Operator, eventually


async def cycle_origin(operator: Operator, bucket: str, prefix: str, modes: list[str]) -> None:
    """Give a bucket a new location for each mode, which must get all its objects; then detach it with them."""
    own = operator.state.buckets[bucket]
    current = {key: version for key in own.objects if (version := own.current(key))}
    for number, mode in enumerate(modes):
        url, operation = f"s3://sites/{prefix}/{number}/", "admin:ChangeOrigin" if number else "admin:AttachOrigin"
        await operator.call(operation, bucket=bucket, url=url, mode=mode, **ORIGIN_KEY)
        await operator.poll("admin:GetCacheStatus", {"transfer": None}, bucket=bucket)
        for key, version in current.items():
            body = (await operator.call("cloud:GetObject", Bucket=url, Key=key)).get("Body", b"")
            expect(f"whether {url} has the plaintext of {key:.50}", body == version.body, not version.encryption)
        expect("what is not flushed", (await operator.call("admin:FlushOrigin", bucket=bucket))["failed"], {})
    await operator.call("admin:DetachOrigin", bucket=bucket)
    is_detached = Satisfying("without the bucket", lambda found: all(each["bucket"] != bucket for each in found or ()))
    await eventually("the origins", lambda: operator.call("admin:ListOrigins"), is_detached)
