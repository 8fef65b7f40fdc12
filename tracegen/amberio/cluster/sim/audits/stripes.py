"""Checks the shards on simulated disks against the invariants of spec/striping/models/StripingMC.tla.

- When a write is acknowledged, each of its stripes would survive a power cut of all machines, and the loss of any one
  machine.
- Deleting a shard never makes a stripe undecodable while a replica's head refers to it.
- No node is removed while it has the only copy of a shard.
- In the end, each stripe that a head refers to is complete, intact, spread over nodes and racks, and in the configured
  code. The stripes of unfinished uploads can be read. No other shard is left.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path, PurePath

import msgspec

from impl.base.model import SYSTEM_START, UPLOAD_PARTS_START, PartRef, object_of
from impl.bodies import shard
from impl.protocol.membership import Membership
from tracegen.amberio.cluster.sim.disks import SimDisks
from tracegen.amberio.cluster.sim.inside import Inside
from tracegen.amberio.cluster.sim.vfs import SimDisk, is_intact
from tracegen.amberio.scenarios.codes import Copy, Shape, shape_of
from tracegen.amberio.scenarios.scenario import ClusterShape

Disks = Mapping[str, SimDisk | SimDisks]
Named = tuple[int, PartRef]
"""The identity of a stripe: its slot, and the reference to its part."""


def shard_in(file: str) -> tuple[Named, int] | None:
    """Parse the path of a shard's file into ((slot, stripe), shard index). Return None for any other kind of file."""
    *_, slot, folder, name = PurePath(file).parts
    found = shard.named(name) if folder == "shards" else None
    return None if found is None else ((int(slot), found[0]), found[1])


def is_durable(disks: Disks, digest: str, *, may_be_collected: bool) -> bool:
    """Return whether a part is synced as a stripe that survives the loss of any one node.

    If there is only one node, the stripe must survive the loss of any one disk. Shards that a node has deleted on
    purpose still count, because the object may already be deleted. Each node that has lost a disk is credited with the
    shards that it may have held.

    Args:
        may_be_collected: Whether garbage collection may delete shards during a write. If so, the stripe only has to be
            decodable.
    """
    copies: dict[Named, set[Copy]] = defaultdict(set)  # two slots with the same bytes each have their own shards
    for node, disk in disks.items():
        for file in disk.durable_files(f"/shards/{digest}."):
            if found := shard_in(file):
                copies[found[0]].add((node if len(disks) > 1 else file.partition("/slots/")[0], found[1]))
    lost = sum(disk.is_replaced for disk in disks.values())
    for (_, stripe), held in copies.items():
        code = shape_of_stripe(stripe)
        if code.survives(held, 0 if may_be_collected else min(code.tolerance, 1)):
            return True
        if lost and len(held) + lost * -(-code.width // len(disks)) > code.k:
            return True
    return False


def after_deletion(disks: Disks, insides: Iterable[Inside], node: str, file: str) -> Iterator[str]:
    """Yield a message if the file that a node has just deleted was a shard without which an object is unreadable."""
    if (found := shard_in(file)) is None:
        return
    (slot, stripe), index = found
    left = [at for _, at in _copies(disks, f"/{slot}/shards/{shard.stripe_name(stripe)}.").get((slot, stripe), ())]
    if shape_of_stripe(stripe).is_decodable([*left, index]) and not shape_of_stripe(stripe).is_decodable(left):
        for path in named_by(insides).get((slot, stripe), ())[:1]:
            yield f"{node} has deleted the shard {index} of {stripe.digest[:12]}, without which {path} cannot be read"


def when_stable(disks: Disks, insides: Sequence[Inside], membership: Membership) -> Iterator[str]:
    """Yield a message for each needed shard that only a removed node has. Call it when a membership change ends.

    Nothing is checked if any disk was replaced.
    """
    if not (copies := _copies(disks, "/shards/")) or any(disk.is_replaced for disk in disks.values()):
        return
    for (slot, stripe), paths in named_by(insides).items():
        held = copies.get((slot, stripe), [])
        kept = {index for node, index in held if node in membership.serving}
        yield from (f"{node} was removed with the only shard {at} of {paths[0]}" for node, at in held if at not in kept)


def when_quiescent(
    disks: Disks, insides: Sequence[Inside], shape: ClusterShape, codes: Mapping[str, str]
) -> Iterator[str]:
    """Yield a message for each stripe that is incomplete, damaged, badly spread, unused or in the wrong code.

    Args:
        codes: The erasure code that each node is configured with, by node id. A slot's first replica decides.
    """
    named, copies = named_by(insides), _copies(disks, "/shards/")
    for (slot, stripe), paths in named.items():
        held, code = copies.get((slot, stripe), []), shape_of_stripe(stripe)
        racks = Counter(shape.rack_of(node) for node, _ in held)
        if not code.is_whole(held, shape.nodes):
            yield f"the stripe {stripe.digest[:12]} of {paths[0]} is not whole: its shards are {held}"
        elif not shape.nodes % (shape.racks or 1) and max(racks.values()) > -(
            -code.width // (shape.racks or shape.nodes)
        ):
            yield f"the stripe {stripe.digest[:12]} of {paths[0]} is not spread over the racks: its shards are {held}"
    uploading = {ref for inside in insides for _, _, ref in _refs(inside, of_uploads=True)}
    decodable = {stripe for (_, stripe), held in copies.items() if shape_of_stripe(stripe).survives(held, 0)}
    for digest in sorted(ref.digest for ref in uploading if ref.code is not None and ref not in decodable):
        yield f"an unfinished upload names the stripe {digest[:12]}, which cannot be read"
    for node, disk in disks.items():
        unreadable = disk.unreadable
        for file, content in disk.files("/shards/"):
            found, name = shard_in(file), PurePath(file).name
            if found is None or (found[0] not in named and found[0][1] not in uploading):
                yield f"{node} still has the shard {name[:12]}…{name[-3:]}, which nothing names"
            elif found[0] in named and (name in unreadable or not is_intact(name, content)):
                yield f"{node} has no good copy of the shard {found[1]} of {name[:12]}"
    for path, _, ref in (each for inside in insides for each in _refs(inside)):
        group = insides[0].running.node.locate(path)[1]
        wanted = shape_of(codes[group.preferred])
        if wanted == Shape(1, 0, len(group.nodes) - 1) or object_of(path).startswith(SYSTEM_START):
            wanted = None
        if (ref.code and shape_of_stripe(ref)) != wanted:
            yield f"{path} still has the part {ref.digest[:12]} as {ref.code or 'copies'}"


def intact_shards(disks: Disks, insides: Iterable[Inside]) -> dict[str, dict[PartRef, list[Copy]]]:
    """Return the intact shards on the disks as pairs (node, shard index), by path and then by stripe."""
    intact: dict[Named, list[Copy]] = defaultdict(list)
    for node, disk in disks.items():
        for file, content in disk.files("/shards/"):
            if (found := shard_in(file)) and is_intact(PurePath(file).name, content):
                intact[found[0]].append((node, found[1]))
    of_paths: dict[str, dict[PartRef, list[Copy]]] = defaultdict(dict)
    for named, paths in named_by(insides).items():
        for path in paths:
            of_paths[path][named[1]] = intact[named]
    return of_paths


def shape_of_stripe(stripe: PartRef) -> Shape:
    """Return the parameters of a stripe's erasure code as a `Shape`, the harness's own model of a code."""
    code = shard.code_of(stripe)
    return Shape(code.k, code.local, code.m)


def _copies(disks: Disks, within: str) -> dict[Named, list[Copy]]:
    copies: dict[Named, list[Copy]] = defaultdict(list)
    for node, disk in disks.items():
        for found in filter(None, (shard_in(file) for file, _ in disk.files(within))):
            copies[found[0]].append((node, found[1]))
    return copies


def _refs(inside: Inside, *, of_uploads: bool = False) -> Iterator[tuple[str, int, PartRef]]:
    """Yield (path, slot, part) for each part that a node's heads refer to, except in slots that have moved away.

    If `of_uploads` is true, only the parts of multipart uploads are yielded. Otherwise those are left out.
    """
    node = inside.running.node
    for path, slot, register in (row for row in inside.rows if node.node_id in node.locate(row.path)[1].nodes):
        if register is not None and register.head is not None and path.startswith(UPLOAD_PARTS_START) == of_uploads:
            yield from ((path, slot, ref) for version in register.head.versions for ref in version.parts)


def named_by(insides: Iterable[Inside]) -> dict[Named, list[str]]:
    """Return, for each stripe, the paths whose heads on these nodes refer to it. Open uploads are left out."""
    named: dict[Named, list[str]] = defaultdict(list)
    for path, slot, ref in (each for inside in insides for each in _refs(inside)):
        if ref.code is not None:
            named[slot, ref].append(path)
    return named


# -- events against disks: the guards of Striping.tla check only the steps that were traced


class _Event(msgspec.Struct):
    event: str
    stripe: str
    index: int = -1


def untraced(
    traces: Path,
    accepted: Mapping[str, Mapping[Named, list[str]]],
    removed: Mapping[str, Iterable[str]],
    recovered: Collection[str],
) -> Iterator[str]:
    """Yield a message for each stripe that a node has accepted, or shard that it has deleted, without a trace event.

    Args:
        traces: The directory with the nodes' trace files.
        accepted: For each node, the stripes that its heads have referred to, with their paths.
        removed: For each node, the files that it has deleted.
        recovered: The nodes that have recovered registers. They need only the event `PinStripe`, because they may have
            taken over heads whose stripes were lost.
    """
    for node, named in accepted.items():
        shards = Counter(filter(None, map(shard_in, removed[node])))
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
