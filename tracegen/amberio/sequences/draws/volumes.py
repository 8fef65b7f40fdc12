"""Random parameters for block volumes. Writes overlap, and cross the page boundaries of a volume's map."""

from typing import Any, Final

from tracegen.amberio.model.rules.volumes import VOLUME_BYTES_MAX
from tracegen.amberio.model.steps import Content, Document
from tracegen.amberio.model.volumes import SECTOR_BYTES
from tracegen.amberio.sequences.draws.draw import Draw, draws

VOLUMES: Final = ("data", "data.2", "copy")
SNAPSHOTS: Final = ("monday", "tuesday", "friday")
SIZES: Final = (2**23, 2**23, 2**31, 2**31, VOLUME_BYTES_MAX, 1000)
STARTS: Final = (0, 0, 0, 2**22 - 4096, 2**22 - 4096, 2**30 - 4096)

draws("admin:ListVolumes", weight=0.5, feature="volumes")(lambda _: {})
draws("admin:CollectVolumeGarbage", weight=1.5, feature="volumes")(lambda _: {})


@draws("admin:DeleteVolume", weight=0.7, feature="volumes")
@draws("admin:GetVolume", "admin:GetVolumeStatistics", weight=0.5, feature="volumes")
@draws("admin:ListSnapshots", "admin:DetachVolume", weight=0.7, feature="volumes")
def any_volume(draw: Draw) -> dict[str, Any]:
    return {"volume": draw.existing(draw.state.volumes, *VOLUMES)}


@draws("admin:FlattenVolume", "admin:CompactVolume", weight=2, feature="volumes")
def with_content(draw: Draw) -> dict[str, Any]:
    return {"volume": draw.existing((name for name, each in draw.state.volumes.items() if each.image), VOLUMES[-1])}


@draws("admin:AttachVolume", "admin:GetNodeVolumeStatistics", weight=0.5, feature="volumes")
def at_node(draw: Draw) -> Document:
    return any_volume(draw) | {"node": draw.existing(draw.state.nodes, "absent")}


@draws("admin:CreateVolume", weight=4, feature="volumes")
def create(draw: Draw) -> Document:
    return {"volume": draw.existing(VOLUMES[:1], "copy", "Data", share=0.8), "size_bytes": draw.pick(*SIZES)}


@draws("admin:UpdateVolume", weight=1.5, feature="volumes")
def update(draw: Draw) -> Document:
    return any_volume(draw) | {
        "size_bytes": draw.sometimes(*SIZES, share=0.5),
        "qos": draw.sometimes({"iops": 50, "bytes_per_s": draw.pick(0, 10**6), "burst_s": 0}, share=0.5),
        "hosts": draw.sometimes([], ["chap:web1"]),
        **{name: draw.sometimes(True, False) for name in ("write_through", "resizable")},
    }


@draws("admin:WriteVolume", weight=9, feature="volumes")
def write(draw: Draw) -> Document:
    return any_volume(draw) | {"pieces": [_piece(draw) for _ in range(draw.rng.randint(1, 3))]}


def _piece(draw: Draw) -> Document:
    start = draw.pick(*STARTS) + draw.rng.randrange(12) * SECTOR_BYTES + draw.maybe(0.02)
    size_bytes = draw.pick(1, 2, 8, 16, 140) * SECTOR_BYTES
    if draw.maybe(0.25):
        return {"start": start, "end": start + size_bytes} if draw.maybe(0.8) else {"start": 0, "end": 2**22}
    content = Content(draw.rng.randrange(1000), size_bytes + draw.maybe(0.02))
    return {"start": start, "end": start + size_bytes, "content": content}


@draws("admin:CreateSnapshot", weight=4, feature="volumes")
def create_snapshot(draw: Draw) -> Document:
    return with_content(draw) | {"snapshot": draw.existing(SNAPSHOTS, "live", "a_b")}


@draws("admin:GetSnapshot", "admin:DeleteSnapshot", "admin:RollBackVolume", weight=1.5, feature="volumes")
def any_snapshot(draw: Draw) -> dict[str, Any]:
    there = [(name, snapshot) for name, volume in draw.state.volumes.items() for snapshot in volume.snapshots]
    volume, snapshot = draw.existing(there, (VOLUMES[0], SNAPSHOTS[0]))
    return {"volume": volume, "snapshot": snapshot}


@draws("admin:CloneSnapshot", weight=2, feature="volumes")
def clone(draw: Draw) -> Document:
    return any_snapshot(draw) | {"name": draw.pick(*VOLUMES[1:])}


@draws("admin:ReadSnapshot", weight=2.5, feature="volumes")
def read_snapshot(draw: Draw) -> Document:
    return any_snapshot(draw) | {"since": draw.sometimes(*SNAPSHOTS, share=0.8), "start": draw.sometimes(4096, 2**22)}
