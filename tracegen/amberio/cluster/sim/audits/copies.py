"""Counts the intact copies of objects on the disks of running nodes."""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from impl.base.model import Register
from impl.bodies.shard import name_of
from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.amberio.cluster.sim.vfs import is_intact


def short_of_copies(nodes: Iterable[SimNode], factor: int) -> Iterator[str]:
    """Yield the paths that have too few intact copies on the running nodes.

    A path is yielded if one of its shards is missing, or if fewer than `factor` replicas have both its newest head and
    that head's parts. The replicated parts of a body that is at the origin are not required, because they may have been
    evicted.
    """
    rows: dict[tuple[str, int], dict[str, Register]] = defaultdict(dict)
    holders: dict[tuple[int, str], set[str]] = defaultdict(set)
    for node in nodes:
        if inside := node.inside():
            groups = inside.running.node.membership().groups
            for path, slot, register in inside.rows:
                if register and register.head and node.name in groups[slot].nodes:
                    rows[path, slot][node.name] = register
            for file, content in (*node.disk.files("/parts/"), *node.disk.files("/shards/")):
                *_, folder, _, name = file.split("/")
                if is_intact(name, content):
                    holders[int(folder), name].add(node.name)
    for (path, slot), registers in rows.items():
        newest = max(registers.values(), key=lambda each: each.accepted)
        whole = {name for name, each in registers.items() if each.accepted == newest.accepted}
        assert newest.head
        for ref in (ref for version in newest.head.versions for ref in version.parts):
            if ref.code and not all(holders[slot, name_of(ref, index)] for index in range(ref.code.width)):
                whole.clear()
            elif not ref.code and not any(each.archived for each in registers.values()):
                whole &= holders[slot, ref.digest]
        if len(whole) < factor and not newest.head.is_dropped:  # replicas forget that one after another
            yield path
