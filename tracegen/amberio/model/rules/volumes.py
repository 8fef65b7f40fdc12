"""The model's rules for the admin API of block volumes and their snapshots (docs/use/volumes.md)."""

import base64
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any, Final

from tracegen.amberio.model.patterns import ANY, PRESENT, OneOf, Satisfying
from tracegen.amberio.model.principals import authorize_admin
from tracegen.amberio.model.request import INVALID, NOT_FOUND, Request, read, rule
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import Document, Step
from tracegen.amberio.model.volumes import SECTOR_BYTES, BlockVolume, Image, VolumeSnapshot

VOLUME_BYTES_MAX: Final = 64 * 2**40
_CONFLICT: Final = "409 VolumeConflict"
_NAME: Final = re.compile("[a-z0-9][a-z0-9.-]{0,62}")
_DEFAULTS: Final = {"qos": {"iops": 0, "bytes_per_s": 0, "burst_s": 1}, "write_through": True, "resizable": False}


@rule("admin:CreateVolume")
def create(request: Request) -> Document:
    authorize_admin(request)
    _check_size(request, SECTOR_BYTES)
    return _add(request, request["volume"], {}, size_bytes=request["size_bytes"], hosts=[])


@rule("admin:UpdateVolume")
def update(request: Request) -> Document:
    fields = _volume(request).fields
    _check_size(request, fields["size_bytes"])
    return _change(request, fields={**fields, **request.given("size_bytes", "hosts", *_DEFAULTS)})


@rule("admin:DeleteVolume")
def delete(request: Request) -> Document:
    request.check(not _taken(request).snapshots, _CONFLICT)
    del request.state.volumes[request["volume"]]
    return request.given("volume")


@rule("admin:GetVolume")
def get(request: Request) -> Document:
    return _view(request.state, _volume(request))


@rule("admin:ListVolumes")
def list_volumes(request: Request) -> object:
    authorize_admin(request)
    return [_view(request.state, volume) for _, volume in sorted(request.state.volumes.items())]


@rule("admin:AttachVolume", "admin:DetachVolume")
def attach(request: Request) -> Document:
    _volume(request)
    request.check(request["node"] in (None, *request.state.nodes), NOT_FOUND)
    return {**_change(request, may_be_attached=bool(request["node"])), "node": request["node"]}


@rule("admin:WriteVolume")
def write(request: Request) -> Document:
    volume = _taken(request)
    pieces = [(each["start"], each["end"], bytes(each.get("content", b""))) for each in request["pieces"]]
    for start, end, content in pieces:
        request.check(start % SECTOR_BYTES == end % SECTOR_BYTES == 0 and len(content) in (0, end - start), INVALID)
        request.check(start <= end <= volume.fields["size_bytes"], "416 InvalidRange")
    shared = frozenset(at for at in volume.shared if not any(start <= at < end for start, end, _ in pieces))
    image = _overlaid(volume.image, pieces)
    _change(request, image=image, shared=shared, may_be_attached=True, has_checkpoint=False, was_written=True)
    return request.given("volume")


@rule("admin:FlattenVolume")
def flatten(request: Request) -> Document:
    volume = _taken(request)
    fields = volume.fields if volume.shared else {**volume.fields, "origin": None}
    _change(request, fields=fields, shared=frozenset(), may_be_attached=True, has_checkpoint=True)
    return {"moved_bytes": len(volume.shared) * SECTOR_BYTES}


@rule("admin:CompactVolume")
def compact(request: Request) -> Document:
    volume = _taken(request)
    _change(request, may_be_attached=True, has_checkpoint=True)
    own_bytes = (len(volume.image) - len(volume.shared)) * SECTOR_BYTES
    return {"moved_bytes": Satisfying(f"at most {own_bytes}", lambda moved: moved <= own_bytes)}


@rule("admin:CollectVolumeGarbage")
def collect(request: Request) -> Document:
    authorize_admin(request)
    return {"registers": PRESENT, "size_bytes": PRESENT}


@rule("admin:GetVolumeStatistics", "admin:GetNodeVolumeStatistics")
def get_statistics(request: Request) -> Document:
    """Predict the shape of a volume's I/O statistics, for one node or for all.

    Exact counts are not predicted, because a node counts only since its start, and may not answer.
    """
    nodes = request.state.nodes
    of_node = {"operations": ANY, "throttled_s": PRESENT} if _volume(request).was_written else {"throttled_s": 0}
    request.check(request["node"] in (None, *nodes), NOT_FOUND)
    return of_node if request["node"] else dict.fromkeys(nodes, OneOf((of_node, None)) if nodes[1:] else of_node)


# -- snapshots


@rule("admin:CreateSnapshot")
def create_snapshot(request: Request) -> Document:
    name = request["snapshot"]
    request.check(_NAME.fullmatch(name) and name != "live", INVALID)
    volume = _volume(request)
    request.check(name not in volume.snapshots, _CONFLICT)
    fields = {
        "name": name,
        "size_bytes": volume.fields["size_bytes"],
        "used_bytes": len(volume.image) * SECTOR_BYTES,
        "created_ms": request.chosen("created_ms") if request.step.number else PRESENT,
    }
    _change(request, snapshots={**volume.snapshots, name: VolumeSnapshot(fields, volume.image)})
    return fields


@rule("admin:DeleteSnapshot")
def delete_snapshot(request: Request) -> Document:
    deleted = _snapshot(request)
    _change(request, snapshots={name: each for name, each in _volume(request).snapshots.items() if each is not deleted})
    return request.given("volume", "snapshot")


@rule("admin:GetSnapshot")
def get_snapshot(request: Request) -> Document:
    return _snapshot(request).fields


@rule("admin:ListSnapshots")
def list_snapshots(request: Request) -> object:
    return [each.fields for each in _volume(request).snapshots.values()]


@rule("admin:CloneSnapshot")
def clone(request: Request) -> Document:
    (fields, image), hosts = _snapshot(request), _volume(request).fields["hosts"]
    origin = f"{request['volume']}@{request['snapshot']}"
    return _add(request, request["name"], image, size_bytes=fields["size_bytes"], hosts=hosts, origin=origin)


@rule("admin:RollBackVolume")
def roll_back(request: Request) -> Document:
    _taken(request)
    image = _snapshot(request).image
    return _change(request, image=image, shared=frozenset(image), may_be_attached=False, has_checkpoint=True)


@rule("admin:ReadSnapshot")
def read_snapshot(request: Request) -> object:
    """Predict a page of a volume snapshot's content, or of its changes from the snapshot `since`.

    The server chooses the pieces and the end of the page, so any pieces that reproduce the content match.
    """
    fields, image = _snapshot(request)
    since = _snapshot(request, "since").image if request["since"] else {}

    def leads_to_image(delta: Document) -> bool:
        pieces = [(each["start"], each["end"], base64.b64decode(each["content"])) for each in delta["pieces"]]
        page, found = (
            range(request["start"] or 0, delta["next_start"] or fields["size_bytes"]),
            _overlaid(since, pieces),
        )
        return all(found.get(at) == (image if at in page else since).get(at) for at in {*found, *image, *since})

    return Satisfying("a delta that leads to the snapshot", leads_to_image)


def read_back(state: State) -> Iterator[Step]:
    """Yield steps that read the content of all volumes and snapshots.

    The steps create and delete a temporary snapshot, because the API shows a volume's content only through one.
    """
    if "volumes" in state.features:
        yield read("admin:ListVolumes")
    for name, volume in state.volumes.items():
        yield read("admin:CreateSnapshot", volume=name, snapshot="read-back")
        for snapshot in (*volume.snapshots, "read-back"):
            yield read("admin:ReadSnapshot", volume=name, snapshot=snapshot)
        yield read("admin:DeleteSnapshot", volume=name, snapshot="read-back")


def _volume(request: Request) -> BlockVolume:
    authorize_admin(request)
    return request.require(request.state.volumes.get(request["volume"]), NOT_FOUND)


def _taken(request: Request) -> BlockVolume:
    """Return the request's volume, and allow VolumeConflict if another node may hold the volume."""
    if (volume := _volume(request)).may_be_attached and request.state.nodes[1:]:
        request.may_fail(_CONFLICT)
    return volume


def _snapshot(request: Request, parameter: str = "snapshot") -> VolumeSnapshot:
    return request.require(_volume(request).snapshots.get(request[parameter]), NOT_FOUND)


def _check_size(request: Request, least_bytes: int) -> None:
    size_bytes = request["size_bytes"] or least_bytes
    request.check(size_bytes in range(least_bytes, VOLUME_BYTES_MAX + 1, SECTOR_BYTES), INVALID)


def _add(request: Request, name: str, image: Image, **fields: Any) -> Document:
    request.check(_NAME.fullmatch(name), INVALID)
    request.check(name not in request.state.volumes, _CONFLICT)
    fields |= {"name": name, "id": request.chosen("id"), "created_ms": request.chosen("created_ms"), **_DEFAULTS}
    request.state.volumes[name] = BlockVolume(fields, image, frozenset(image))
    return _view(request.state, request.state.volumes[name])


def _change(request: Request, **changes: Any) -> Document:
    volumes, name = request.state.volumes, request["volume"]
    volumes[name] = replace(volumes[name], **changes)
    return _view(request.state, volumes[name])


def _view(state: State, volume: BlockVolume) -> Document:
    return {
        **volume.fields,
        "used_bytes": len(volume.image) * SECTOR_BYTES if volume.has_checkpoint else PRESENT,
        "node": OneOf((None, *state.nodes)) if volume.may_be_attached else None,
        "snapshots": len(volume.snapshots),
    }


def _overlaid(image: Image, pieces: Iterable[tuple[int, int, bytes]]) -> Image:
    for start, end, content in pieces:
        written = {start + at: content[at : at + SECTOR_BYTES] for at in range(0, len(content), SECTOR_BYTES)}
        image = {at: sector for at, sector in image.items() if not start <= at < end} | written
    return image
