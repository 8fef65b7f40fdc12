"""With default settings, every change that a block protocol acknowledges survives the death of its node."""

import asyncio
import struct
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import replace

import msgspec
import pytest

from impl.base.errors import OutcomeUnknown
from impl.base.model import VOLUME_CATALOG
from impl.components.volumes.block.iscsi.target import IscsiServer
from impl.components.volumes.block.nbd.handshake import NbdServer
from impl.components.volumes.block.nvme.target import PREFIX, NvmeServer
from impl.components.volumes.block.scsi.commands import COMMANDS
from impl.components.volumes.block.scsi.reservations import Access
from impl.components.volumes.block.tests.test_wire import Client, capsule, client_of, log_in, option
from impl.components.volumes.settings import VolumeSettings
from impl.components.volumes.tests.rig import SECTOR, SIZE, TINY, Rig, filled
from impl.config.schema import Address

OLD, NEW, ZEROS = filled(1, 1), filled(3, 1), filled(0, 1)
SCSI_CHANGES = {
    0x0A: (struct.pack(">4xB", 1), NEW, NEW),
    **dict.fromkeys((0x2A, 0x2E, 0x41), (struct.pack(">7xH", 1), NEW, NEW)),
    **dict.fromkeys((0xAA, 0xAE), (struct.pack(">6xI", 1), NEW, NEW)),
    **dict.fromkeys((0x8A, 0x8E, 0x8B, 0x93), (struct.pack(">10xI", 1), NEW, NEW)),
    0x89: (struct.pack(">10xI", 1), OLD + NEW, NEW),
    0x42: (struct.pack(">7xH", 24), struct.pack(">HH4xQI4x", 22, 16, 0, 1), ZEROS),
}
"""For each opcode that changes the first sector: its command without the opcode, its data, and the new content."""


async def assert_survives(rig: Rig, change: Callable[[], Awaitable[object]], content: bytes) -> None:
    async with rig.open() as disk:
        await disk.write(0, OLD, is_durable=True)
    await change()
    async with rig.after_crash().open() as disk:
        assert await disk.read(0, SECTOR) == content


@pytest.mark.parametrize(("command", "payload"), [(1, NEW), (4, b""), (6, b"")], ids=["write", "trim", "zeroes"])
def test_an_nbd_change_without_fua_or_a_flush_survives(command: int, payload: bytes) -> None:
    async def check() -> None:
        async with client_of(lambda rig: NbdServer(rig.gateway, is_anonymous=True).serve) as client:

            async def change() -> None:
                client.send((3).to_bytes(4) + option(1, b"v"))
                client.send(struct.pack("!IHHQQI", 0x25609513, 0, command, 7, 0, SECTOR) + payload)
                assert await client.take("!28x4xIQ") == (0, 7)

            await assert_survives(client.rig, change, payload or ZEROS)

    asyncio.run(check())


async def scsi_status(client: Client, number: int, cdb: bytes, content: bytes) -> int:
    client.send(struct.pack(">BB2xI8xIII4x16s", 1, 0xA0, len(content), number, len(content), number, cdb) + content)
    status, length = await client.take(">3xBI40x")
    await client.reader.readexactly(length + -length % 4)
    return status


@pytest.mark.parametrize("opcode", [code for (code, _), each in COMMANDS.items() if each.access is Access.WRITES])
def test_an_iscsi_change_survives_although_the_host_has_asked_for_a_cache(opcode: int) -> None:
    cdb, sent, content = SCSI_CHANGES[opcode]
    enable_cache = bytes(4) + bytes((0x08, 18, 0x04)).ljust(20, b"\0")

    async def check() -> None:
        async with client_of(lambda rig: IscsiServer(rig.gateway, VolumeSettings(("iscsi",)), {}).serve) as client:

            async def change() -> None:
                assert await log_in(client, 0x87, "") == (0, True)
                assert await scsi_status(client, 0, bytes((0x15, 0x10, 0, 0, 24)), enable_cache) == 2, "MODE SELECT"
                assert await scsi_status(client, 1, bytes((opcode,)) + cdb[1:], sent) == 0

            await assert_survives(client.rig, change, content)

    asyncio.run(check())


def test_a_persistent_reservation_is_acknowledged_only_once_a_write_through_origin_has_it() -> None:
    register = bytes((0x5F, 6, 0, 0, 0, 0, 0, 0, 24))

    async def check() -> None:
        async with client_of(lambda rig: IscsiServer(rig.gateway, VolumeSettings(("iscsi",)), {}).serve) as client:
            saved: list[int] = []

            async def await_origin() -> None:
                if saved:
                    raise OutcomeUnknown("the origin is down")
                saved.extend((await client.rig.catalog.read())["v"].reservations.keys.values())

            assert await log_in(client, 0x87, "") == (0, True)
            client.rig.catalog.await_origin = await_origin
            assert (await scsi_status(client, 0, register, struct.pack(">8xQ8x", 7)), saved) == (0, [7])
            with pytest.raises(asyncio.IncompleteReadError):  # as for a write whose outcome is unknown
                await scsi_status(client, 1, register, struct.pack(">8xQ8x", 8))

    asyncio.run(check())


async def connect_queue(client: Client, queue: int) -> None:
    client.send(struct.pack("<4BI120x", 0, 0, 128, 0, 128))
    names = struct.pack("<16xH238x256s512s", 1, f"{PREFIX}v".encode(), b"nqn.host")
    client.send(capsule(struct.pack("<B3xB37xHH", 0x7F, 1, queue, 31), names))
    assert await client.take("<150xH") == (0,)


@pytest.mark.parametrize(
    ("opcode", "sent", "content"),
    [(0x01, NEW, NEW), (0x08, b"", ZEROS), (0x09, struct.pack("<4xIQ", 1, 0), ZEROS)],
    ids=["write", "zeroes", "deallocate"],
)
def test_an_nvme_change_survives_although_the_host_has_asked_for_a_cache(
    opcode: int, sent: bytes, content: bytes
) -> None:
    async def check() -> None:
        async with client_of(lambda rig: NvmeServer(rig.gateway, {"n1": Address("n1", 4420)}).serve) as admin:
            reader, writer = await asyncio.open_connection("127.0.0.1", admin.port)
            queue = replace(admin, reader=reader, send=writer.write)

            async def change() -> None:
                await connect_queue(admin, 0)
                admin.send(capsule(struct.pack("<B39xII", 0x09, 0x06, 1)))
                assert await admin.take("<22xH") != (0,), "Set Features: Volatile Write Cache"
                await connect_queue(queue, 1)
                deallocates = 4 if opcode == 0x09 else 0
                queue.send(capsule(struct.pack("<B3xI24xI8xI", opcode, 1, len(sent), deallocates), sent))
                assert await queue.take("<22xH") == (0,)

            with closing(writer):
                await assert_survives(admin.rig, change, content)

    asyncio.run(check())


def test_a_volume_of_an_earlier_release_writes_through_and_a_chosen_cache_is_kept() -> None:
    async def check() -> None:
        rig = Rig()
        await rig.operations.create("v", SIZE, TINY)
        (entry,) = msgspec.json.decode((stored := rig.registers[VOLUME_CATALOG]).body)
        entry.pop("write_through", None)  # as every earlier release stored a volume with a cache
        rig.registers[VOLUME_CATALOG] = stored._replace(body=msgspec.json.encode([entry]))
        assert (await rig.after_crash().catalog.read())["v"].write_through
        await rig.operations.configure("v", write_through=False)
        assert not (await rig.after_crash().catalog.read())["v"].write_through

    asyncio.run(check())
