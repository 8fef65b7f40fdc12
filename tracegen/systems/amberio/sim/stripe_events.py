"""Joins the events of stripes with the disks. The guards of Striping.tla judge only the steps that were traced."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

import msgspec

from impl.bodies import shard
from tracegen.systems.amberio.sim.inside import Inside
from tracegen.systems.amberio.sim.stripes import Named, named_by, shard_in


class _Event(msgspec.Struct):
    event: str
    stripe: str
    index: int = -1


def untraced(
    traces: Path, insides: Mapping[str, Inside], removed: Mapping[str, Iterable[str]], recovered: Collection[str]
) -> Iterator[str]:
    """What running nodes have done to stripes without its event. `removed` has the files that each has deleted.

    Nodes that have `recovered` registers may have taken over heads whose stripes were lost.
    """
    for node, inside in insides.items():
        named, shards = named_by([inside]), Counter(filter(None, map(shard_in, removed[node])))
        events = _events(traces, node) if named or shards else Counter()
        for stripe, (path, *_) in named.items():
            for kind in ("PinStripe",) if node in recovered else ("PinStripe", "AdmitStripe", "NameStripe"):
                if not events[kind, _traced(stripe), -1]:
                    yield f"{node} has accepted a head of {path}, and its trace has no {kind} of its stripe"
        for (stripe, index), count in shards.items():
            if count > sum(events[kind, _traced(stripe), index] for kind in ("CollectShard", "RetireShard")):
                yield f"{node} has deleted the shard {index} of {stripe[1].digest[:12]}, and its trace does not say so"


def _events(traces: Path, node: str) -> Counter[tuple[str, str, int]]:
    lines = (line for file in traces.glob(f"{node}.*.ndjson") for line in file.read_bytes().splitlines())
    decode = msgspec.json.Decoder(_Event).decode
    return Counter(msgspec.structs.astuple(decode(line)) for line in lines if b'"stripe":' in line)


def _traced(stripe: Named) -> str:
    return f"{stripe[0]}/{shard.stripe_name(stripe[1])}"
