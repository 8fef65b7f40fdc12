"""The data structures of Identify and Get Log Page. Pure; the fields have the names of the specification."""

import struct
from collections.abc import Sequence
from typing import Final

from impl.components.volumes.block.nvme.wire import IN_CAPSULE_BYTES, QUEUE_ENTRIES, TRANSFER_BYTES_MAX
from impl.components.volumes.disk import Export
from impl.components.volumes.log.journal import SECTOR_BYTES
from impl.config.schema import Address

VERSION: Final = 0x00010300
NAMESPACE: Final = 1
GROUP: Final = 1
OPTIMIZED, INACCESSIBLE = 1, 3
NAMESPACE_NOTICES, ANA_NOTICES = 1 << 8, 1 << 11
IDENTIFY_BYTES: Final = 4096

Field = tuple[int, str, int | bytes]
"""A field of an NVMe data structure: its byte offset, its `struct` format, and its value."""


def controller(nqn: str, number: int, export: Export | None) -> bytes:
    """Return the Identify Controller data of the controller `number`, which is for discovery if `export` is None."""
    of_volumes: dict[str, Field] = {
        "cmic": (76, "B", 0b1011),  # several ports and controllers, with ANA
        "oaes": (92, "I", NAMESPACE_NOTICES | ANA_NOTICES),
        "anatt": (342, "B", 10),
        "anacap": (343, "B", 0b101),  # optimized or inaccessible
        "anagrpmax": (344, "I", GROUP),
        "nanagrpid": (348, "I", 1),
        "nn": (516, "I", NAMESPACE),
        "oncs": (520, "H", 0b1101),  # Compare, Dataset Management, Write Zeroes
        "mnan": (540, "I", 1),
    }
    return _laid_out(
        IDENTIFY_BYTES,
        sn=(4, "20s", (export.uid.hex() if export else "discovery").encode().ljust(20)),
        mn=(24, "40s", b"Amberio".ljust(40)),
        fr=(64, "8s", b"1".ljust(8)),
        mdts=(77, "B", (TRANSFER_BYTES_MAX // 4096).bit_length() - 1),
        cntlid=(78, "H", number),
        ver=(80, "I", VERSION),
        cntrltype=(111, "B", 1 if export else 2),
        lpa=(261, "B", 0b100),  # log pages can be read from an offset
        kas=(320, "H", 10),
        sqes=(512, "B", 0x66),
        cqes=(513, "B", 0x44),
        maxcmd=(514, "H", QUEUE_ENTRIES),
        sgls=(536, "I", 1 | 1 << 20),
        subnqn=(768, "256s", nqn.encode()),
        ioccsz=(1792, "I", (64 + IN_CAPSULE_BYTES) // 16),
        iorcsz=(1796, "I", 1),
        msdbd=(1803, "B", 1),
        **(of_volumes if export else {}),
    )


def namespace(export: Export) -> bytes:
    """Return the 4096-byte NVMe Identify Namespace data structure for a volume or snapshot."""
    blocks = export.size_bytes // SECTOR_BYTES
    return _laid_out(
        IDENTIFY_BYTES,
        nsze=(0, "Q", blocks),
        ncap=(8, "Q", blocks),
        nuse=(16, "Q", blocks),
        nmic=(30, "B", 1),  # shared between controllers
        dlfeat=(33, "B", 0b1001),  # deallocated blocks are zeros, and Write Zeroes deallocates
        anagrpid=(92, "I", GROUP),
        nsattr=(99, "B", export.is_read_only),
        nguid=(104, "16s", export.uid),
        lbads=(130, "B", SECTOR_BYTES.bit_length() - 1),
    )


def namespace_names(export: Export) -> bytes:
    """Return the NVMe Namespace Identification Descriptor list of an export, which contains only its NGUID."""
    return struct.pack("<BB2x16s", 2, 16, export.uid)


def access_log(state: int, changes: int, with_namespaces: bool) -> bytes:
    """Return the Asymmetric Namespace Access log page, with one group that has this state and change count.

    The group lists its namespace id only if `with_namespaces` is true.
    """
    group = struct.pack("<IIQB15x", GROUP, with_namespaces, changes, state)
    return struct.pack("<QH6x", changes, 1) + group + (struct.pack("<I", NAMESPACE) if with_namespaces else b"")


def health_log() -> bytes:
    """Return a constant SMART / Health log page, which describes a device without any wear."""
    return _laid_out(512, temperature=(1, "H", 293), available_spare=(3, "B", 100))


def discovery_log(nqns: Sequence[str], portals: Sequence[Address]) -> bytes:
    """Return the NVMe discovery log page, with an entry for each subsystem NQN at each portal address.

    The page's generation counter is a hash of the NQNs.
    """
    entries = [
        _laid_out(
            1024,
            trtype=(0, "B", 3),  # TCP
            adrfam=(1, "B", 2 if ":" in portal.host else 1),
            subtype=(2, "B", 2),  # NVM
            portid=(4, "H", port),
            cntlid=(6, "H", 0xFFFF),  # controllers are made on demand
            asqsz=(8, "H", QUEUE_ENTRIES),
            trsvcid=(32, "32s", str(portal.port).encode().ljust(32)),
            subnqn=(256, "256s", nqn.encode()),
            traddr=(512, "256s", portal.host.encode().ljust(256)),
        )
        for nqn in nqns
        for port, portal in enumerate(portals, 1)
    ]
    return struct.pack("<qQ1008x", hash(tuple(nqns)), len(entries)) + b"".join(entries)


def _laid_out(size_bytes: int, /, **fields: Field) -> bytes:
    page = bytearray(size_bytes)
    for offset, shape, value in fields.values():
        struct.pack_into(f"<{shape}", page, offset, value)
    return bytes(page)
