"""Random contents for buckets whose lists need several pages (the feature `long_lists`)."""

from typing import Final

from tracegen.amberio.model.steps import Document
from tracegen.amberio.sequences.draws.draw import LISTED_KEYS, TOLERATED_STALL_S, Draw, draws

FILLED_KEYS: Final = 12
DELETED_KEYS_MAX: Final = 4
FIRST_WAITS: Final = 20
"""About how often the server waits for a disk, a peer or the origin while it builds a list's first page."""


@draws("operator:FillBucket", feature="long_lists")
def fill_bucket(draw: Draw) -> Document:
    """Draw the keys to put into a bucket, or into a shared origin that has few objects, and the keys to delete again.

    The deleted keys are neighbours, so that a whole page or common prefix may consist of tombstones.
    """
    urls = [each.origin.url for each in draw.state.buckets.values() if each.origin]
    draw.needs(urls or "origins" not in draw.state.features, "admin:AttachOrigin")
    sparse = (url for url in urls if len(draw.state.cloud[url].objects) < FILLED_KEYS - DELETED_KEYS_MAX)
    keys, first = draw.rng.sample(LISTED_KEYS, FILLED_KEYS), draw.rng.randrange(FILLED_KEYS)
    deleted = sorted(keys)[first : first + draw.rng.randint(1, DELETED_KEYS_MAX)]
    stalls = {draw.rng.randrange(FIRST_WAITS): ("late_response", TOLERATED_STALL_S)}
    return {"Bucket": next(sparse, None) or draw.bucket().name, "keys": keys, "deleted": deleted, "stalls": stalls}
