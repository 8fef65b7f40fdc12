"""Incidents with requests that no workload sends: overtaken attempts, reused ids, extreme values and forgeries.

See docs/reference/s3.md.
"""

from functools import partial
from typing import Final

import msgspec

from impl.base.model import RECENT_WRITES_MAX
from impl.services.rules.replication import STAMP_HEADER
from tracegen.amberio.cluster.scripting import expect, texts, versioning, xml
from tracegen.amberio.load.workload.exchange import OUTCOME, header
from tracegen.amberio.load.workload.native import WRITE_ID
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.services import AS_GUEST, AS_HOST
from tracegen.amberio.targets.incidents.site import Incident, IncidentSite
from tracegen.amberio.targets.incidents.uploads import begin_upload

VERSIONED: Final = versioning("Enabled")
ENCRYPTION: Final = "x-amz-server-side-encryption"


async def attempt_is_overtaken(site: IncidentSite) -> None:
    """A late duplicate of a write is not applied again, even once its id has left the object's recent write ids."""
    await site.client.create("bucket")
    await site.put(path := "bucket/a", source := "bucket/source", size_bytes=9)
    attempts = (
        ("DELETE", path, b"", {WRITE_ID: "1"}),
        ("PUT", path, b"native", {WRITE_ID: "2", "if-none-match": "*"}),
        ("PUT", f"/{path}", b"s3", {"amz-sdk-invocation-id": "3"}),
        ("DELETE", f"/{path}", b"", {"amz-sdk-invocation-id": "4"}),
        ("PUT", f"/{path}", b"", {"amz-sdk-invocation-id": "5", "x-amz-copy-source": f"/{source}"}),
        ("PUT", f"/{path}?tagging", xml(Tagging=xml(TagSet="")).encode(), {"amz-sdk-invocation-id": "6"}),
    )
    for method, target, body, headers in attempts:
        await site.client.must((200, 201, 204), method, target, body, **headers)
    await site.put(source, *[path] * RECENT_WRITES_MAX, size_bytes=9)
    for method, target, body, headers in attempts:
        late = await site.client.ask(method, target, body, **headers)
        expect(f"the outcome of a late {method} {target}", header(late, OUTCOME), "unknown")
    await site.read(path)


async def invocation_id_is_reused(site: IncidentSite) -> None:
    """A PUT that reuses an SDK invocation id with different headers is applied as a new write, not as a retry."""
    await site.client.create("bucket")
    site.bodies["bucket/a"] = b"a"
    put = partial(site.client.must, 200, "PUT", "/bucket/a", b"a", amz_sdk_invocation_id="used")
    await put()
    others = {"content-type": "a/b", "cache-control": "no-store", "x-amz-meta-colour": "amber", ENCRYPTION: "AES256"}
    for name, value in others.items():
        await put(**{name: value})
        expect(name, header(await site.client.must(200, "HEAD", "/bucket/a"), name.encode()), value)


async def limits_are_reached(site: IncidentSite) -> None:
    """Part numbers, keys and tags that are just within S3's limits are accepted, and those just beyond are refused."""
    await site.client.create("bucket")
    upload = await begin_upload(site, "bucket/a")
    for status, more in ((200, 0), (400, 1)):
        await site.client.must(status, "PUT", f"{upload}&partNumber={1 - more}", b"first")
        await site.client.must(status, "PUT", f"{upload}&partNumber={10_000 + more}", b"last")
        await site.client.must(status, "PUT", f"/bucket/{'k' * (1024 + more)}")
        await site.client.must(
            status, "PUT", "/bucket/a", x_amz_tagging="&".join(f"{tag}=" for tag in range(10 + more))
        )
        await site.client.must(status, "PUT", "/bucket/a", x_amz_tagging=f"{'k' * (128 + more)}=")
        await site.client.must(status, "PUT", "/bucket/a", x_amz_tagging=f"k={'v' * (256 + more)}")
    expect("the parts", texts(await site.client.must(200, "GET", upload), "PartNumber"), ["1", "10000"])
    for target in (upload, "/bucket/a", f"/bucket/{'k' * 1024}"):
        await site.client.must(204, "DELETE", target)


async def replica_is_forged(site: IncidentSite) -> None:
    """A client that may write, but not replicate, cannot pass its changes off as those of another cluster."""
    actions = ["s3:PutObject*", "s3:DeleteObject"]
    grant = {"Effect": "Allow", "Principal": "*", "Action": actions, "Resource": "arn:aws:s3:::bucket/*"}
    policy = msgspec.json.encode({"Version": "2012-10-17", "Statement": [grant]}).decode()
    await site.operator.reconfigure({"s3": {"anonymous": False}}, "n1")
    unblocked = "<PublicAccessBlockConfiguration/>"
    for query, document in (
        ("", ""),
        ("?versioning", VERSIONED),
        ("?publicAccessBlock", unblocked),
        ("?policy", policy),
    ):
        await site.client.must((200, 204), "PUT", f"/bucket{query}", document.encode(), **AS_HOST)
    site.bodies["bucket/a"] = b"a"
    await site.client.must(200, "PUT", "/bucket/a", b"a", **AS_GUEST)
    for method, query in (("PUT", ""), ("DELETE", ""), ("POST", "?uploads"), ("PUT", "?tagging")):
        await site.client.must(403, method, f"/bucket/a{query}", **AS_GUEST, **{STAMP_HEADER: "other/bucket:9:a"})


SHAPE: Final = ClusterShape(slots=4, disks_per_node=2)
INCIDENTS: Final = {
    "attempt-is-overtaken": Incident(attempt_is_overtaken, SHAPE),
    "invocation-id-is-reused": Incident(invocation_id_is_reused, SHAPE),
    "limits-are-reached": Incident(limits_are_reached, SHAPE),
    "replica-is-forged": Incident(replica_is_forged, ClusterShape(1, 1, 1, slots=1)),
}
