"""Reservations (SPC-4, 5.13). Persistent ones are in the catalog, so they survive restarts and move with the volume."""

import struct
from enum import Enum, IntEnum, auto
from typing import Final, NamedTuple

from msgspec.structs import replace

from impl.components.volumes.block.scsi.task import Nexus, ScsiError, Sense, Task, require
from impl.components.volumes.catalog import Reservations, Volumes
from impl.components.volumes.disk import admits

TYPES: Final = (1, 3, 5, 6, 7, 8)
WRITE_EXCLUSIVE: Final = (1, 5, 7)
FOR_REGISTRANTS: Final = (5, 6, 7, 8)
"""The persistent reservation types that give access to every registered initiator port."""
HELD_BY_ALL: Final = (7, 8)
REGISTRATIONS_MAX: Final = 64
PARAMETER_BYTES: Final = 24
SPEC_I_PT: Final = 0x08


class Access(Enum):
    """The kind of access that a SCSI command needs, which decides whether another initiator's reservation blocks it.

    ALWAYS is never blocked, and DESCRIBES is blocked only by RESERVE(6).
    """

    ALWAYS = auto()
    DESCRIBES = auto()
    READS = auto()
    WRITES = auto()


class Action(IntEnum):
    """The service actions of PERSISTENT RESERVE OUT."""

    REGISTER = 0
    RESERVE = 1
    RELEASE = 2
    CLEAR = 3
    PREEMPT = 4
    PREEMPT_AND_ABORT = 5
    REGISTER_AND_IGNORE = 6


class _Request(NamedTuple):
    port: str
    action: Action
    type: int
    key: int
    action_key: int


def check(nexus: Nexus, access: Access) -> None:
    """Raise ScsiError (RESERVATION CONFLICT) if another initiator's reservation forbids this kind of access.

    A RESERVE(6) does not count if its holder has been removed from the volume's hosts. That session is ended here, as
    it would be at its own next command.
    """
    holder = nexus.unit.nexuses.get(nexus.unit.reserved_by)
    if holder is not None and not admits(nexus.disk.volume, holder.disk.client):
        holder.abort()
        holder.disconnect()
        nexus.unit.reserved_by = ""
    if access is not Access.ALWAYS and nexus.unit.reserved_by not in ("", nexus.port):
        raise ScsiError
    state = nexus.disk.volume.reservations
    is_exempt = not state.type or nexus.port == state.holder or nexus.disk.is_read_only
    if is_exempt or (state.type in FOR_REGISTRANTS and nexus.port in state.keys):
        return
    if access is Access.WRITES or (access is Access.READS and state.type not in WRITE_EXCLUSIVE):
        raise ScsiError


async def reserve(task: Task) -> None:
    """Execute SCSI RESERVE(6), which reserves the disk for this initiator port, but not persistently.

    Raises ScsiError (RESERVATION CONFLICT) if any key is registered for persistent reservations.
    """
    if task.disk.volume.reservations.keys:
        raise ScsiError
    task.nexus.unit.reserved_by = task.nexus.port


async def release(task: Task) -> None:
    """Execute SCSI RELEASE(6), which ends this initiator port's RESERVE(6) reservation, if it has one."""
    if task.nexus.unit.reserved_by == task.nexus.port:
        task.nexus.unit.reserved_by = ""


async def read_keys(task: Task) -> bytes:
    """Execute READ KEYS of PERSISTENT RESERVE IN, and return the reservation keys of all registered ports."""
    return _report(task, b"".join(key.to_bytes(8) for key in task.disk.volume.reservations.keys.values()))


async def read_reservation(task: Task) -> bytes:
    """Execute READ RESERVATION of PERSISTENT RESERVE IN, and return the key and type of any current reservation."""
    state = task.disk.volume.reservations
    return _report(task, struct.pack(">Q5xB2x", state.keys.get(state.holder, 0), state.type) if state.type else b"")


async def report_capabilities(task: Task) -> bytes:
    """Execute REPORT CAPABILITIES of PERSISTENT RESERVE IN.

    The response reports support for all reservation types, on all target ports, persisting through a power loss.
    """
    return struct.pack(">HBBH2x", 8, 0x05, 0x81, 0xEA01)[: task.number(7, 9)]


async def read_full_status(task: Task) -> bytes:
    """Execute READ FULL STATUS of PERSISTENT RESERVE IN, and return each registered port's key and reservation."""
    state, descriptors = task.disk.volume.reservations, []
    for port, key in state.keys.items():
        name, holds = port.encode(), _holds(state, port)
        name += bytes(4 - len(name) % 4)
        descriptors.append(struct.pack(">Q4xBB4xHI", key, holds, state.type if holds else 0, 1, len(name) + 4))
        descriptors.append(struct.pack(">BxH", 0x45, len(name)) + name)  # the TransportID of an iSCSI port
    return _report(task, b"".join(descriptors))


async def reserve_out(task: Task) -> None:
    """Execute SCSI PERSISTENT RESERVE OUT, which changes the volume's registrations or its reservation.

    The change is stored in the volume catalog, and the other affected initiators get a unit attention. Like a
    write, the command completes only once a write-through origin has the change.
    """
    require(not task.disk.is_read_only, Sense.WRITE_PROTECTED)
    parameters = task.take(task.number(5, 9))
    require(len(parameters) == PARAMETER_BYTES, Sense.PARAMETER_LIST_LENGTH)
    require(not parameters[20] & SPEC_I_PT, Sense.INVALID_PARAMETER)
    request = _Request(task.nexus.port, Action(task.cdb[1]), task.cdb[2], *struct.unpack_from(">QQ", parameters))

    async def edit(volumes: Volumes) -> tuple[Reservations, Reservations]:
        name = (await task.disk.refresh()).name
        old = volumes[name].reservations
        return old, volumes.edit(name, reservations=_after(old, request)).reservations

    old, new = await task.disk.catalog.change(edit)
    for port, other in task.nexus.unit.nexuses.items():
        if port == request.port or port not in old.keys:
            continue
        if port not in new.keys:
            is_cleared = request.action is Action.CLEAR
            other.attention = Sense.RESERVATIONS_PREEMPTED if is_cleared else Sense.REGISTRATIONS_PREEMPTED
            if request.action is Action.PREEMPT_AND_ABORT:
                other.abort()
        elif old.type in FOR_REGISTRANTS and new.type != old.type:
            other.attention = Sense.RESERVATIONS_RELEASED
    await task.disk.catalog.await_origin()


def _after(state: Reservations, request: _Request) -> Reservations:
    """Return the reservation state after a PERSISTENT RESERVE OUT request. Raises ScsiError if the request fails."""
    if request.action is not Action.REGISTER_AND_IGNORE and request.key != state.keys.get(request.port, 0):
        raise ScsiError
    if request.action in (Action.REGISTER, Action.REGISTER_AND_IGNORE):
        return _with_keys(state, state.keys | {request.port: request.action_key})
    if request.port not in state.keys:
        raise ScsiError
    match request.action:
        case Action.RESERVE:
            if state.type and not (_holds(state, request.port) and state.type == request.type):
                raise ScsiError
            return _reserved(state, request)
        case Action.RELEASE if _holds(state, request.port):
            require(state.type == request.type, Sense.INVALID_RELEASE)
            return replace(state, holder="", type=0)
        case Action.RELEASE:
            return state
        case Action.CLEAR:
            return _with_keys(state, {})
    return _preempted(state, request)


def _preempted(state: Reservations, request: _Request) -> Reservations:
    takes_over = bool(state.type) and request.action_key == state.keys.get(state.holder, 0)
    require(takes_over or request.action_key, Sense.INVALID_PARAMETER)
    others = {port: key for port, key in state.keys.items() if request.action_key not in (0, key)}
    if takes_over:
        return _reserved(_with_keys(state, others | {request.port: request.key}), request)
    if others == state.keys:
        raise ScsiError
    return _with_keys(state, others)


def _with_keys(state: Reservations, keys: dict[str, int]) -> Reservations:
    """Return the state with these registrations, where the key 0 unregisters a port.

    A reservation ends when its last holder is unregistered.
    """
    state = replace(state, generation=state.generation + 1, keys={port: key for port, key in keys.items() if key})
    require(len(state.keys) <= REGISTRATIONS_MAX, Sense.TOO_MANY_REGISTRATIONS)
    return state if any(_holds(state, port) for port in state.keys) else replace(state, holder="", type=0)


def _reserved(state: Reservations, request: _Request) -> Reservations:
    require(request.type in TYPES)
    return replace(state, holder="" if request.type in HELD_BY_ALL else request.port, type=request.type)


def _holds(state: Reservations, port: str) -> bool:
    return port == state.holder or state.type in HELD_BY_ALL


def _report(task: Task, listed: bytes) -> bytes:
    generation = task.disk.volume.reservations.generation % 2**32
    return (struct.pack(">II", generation, len(listed)) + listed)[: task.number(7, 9)]
