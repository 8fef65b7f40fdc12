"""Random S3 Select queries. `Draw.content` supplies bodies with records for all ways of writing an object."""

from tracegen.amberio.model.rules.objects import customer_key
from tracegen.amberio.model.rules.select import FORMATS, INVALID_QUERIES, PLAIN_LINES, QUERIES
from tracegen.amberio.model.steps import Document
from tracegen.amberio.sequences.draws.draw import Draw, draws
from tracegen.amberio.sequences.draws.objects import offsets


@draws("s3:SelectObjectContent", weight=12, feature="select")
def select(draw: Draw) -> Document:
    key = draw.key(bucket := draw.bucket())
    version = bucket.current(key)
    given = draw.existing((each for each in FORMATS if version and each.repeats(version.body)), *FORMATS)
    scanned = {"Start": draw.pick(0, 1, given.body.find(b"\n") + 1), "End": draw.pick(len(given.body), 66_000)}
    if version and draw.maybe():
        scanned["Start"], scanned["End"] = offsets(draw, version)
    return {
        "Bucket": bucket.name,
        "Key": key,
        "SSECustomerKey": customer_key(version) if version and draw.maybe(0.9) else None,
        "ExpressionType": "SQL",
        "Expression": given.sql(draw.existing(QUERIES, *INVALID_QUERIES, share=0.7)),
        "InputSerialization": given.serialization,
        "OutputSerialization": {draw.pick("CSV", "JSON"): {}},
        "RequestProgress": draw.sometimes({"Enabled": True}),
        "ScanRange": draw.sometimes(scanned) if given in PLAIN_LINES or given is FORMATS[-1] else None,
    }
