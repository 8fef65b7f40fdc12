"""Runs whose origin got something other than their traces say."""

import msgspec

from checker.history.amberio.model import ClusterRunFile
from checker.history.amberio.origin import Arrival, OriginEvent
from checker.tests.amberio.test_origin import ALL, FIRST, KEYS, SECOND, THIRD, delete, invalidation, put
from checker.tests.rules.records import Records


def arrived(arrivals: list[Arrival], *events: OriginEvent) -> Records:
    return Records([], msgspec.to_builtins([*ALL, *events]), run=ClusterRunFile(origin=KEYS), arrivals=arrivals)


ONE, TWO, FOUR = put(FIRST, "e1"), put(SECOND, "e2"), put(THIRD, "e4")
SHIPPED = OriginEvent(node="n1", incarnation=1, seq=9, event="Shipped", path="run/k", cause=(FIRST.id,))
STAGE = OriginEvent(node="n1", incarnation=1, seq=8, event="Stage", path="run/k", generation=1)

THEIRS = Arrival(ONE.key, None, "e1", is_foreign=True)

WRONG = {
    "an upload that no Ship completed": arrived([put(FIRST, "e1", ship=STAGE.id)], STAGE),
    "a write over the object of another writer": arrived([THEIRS, TWO]),
    "a write that arrived without its condition": arrived([put(FIRST, "e1", condition="none")]),
    "a write that no node shipped": arrived([put(FIRST, "e1", ship="n2.1.7")]),
    "a write that names no Ship": arrived([put(FIRST, "e1", ship="")]),
    "a write that arrived with another generation": arrived([put(FIRST, "e1", generation=5)]),
    "a shipment that never arrived": arrived([], SHIPPED),
    "a late deletion that removed a newer object": arrived([ONE, TWO, FOUR, delete("e2")]),
    "an invalidation without a late write": arrived([ONE, TWO, FOUR], invalidation(2)),
    "an invalidation of what never arrived": arrived([ONE, TWO, delete("e2"), ONE], invalidation(4)),
}
