"""Block protocol messages that Debian's clients cannot send: newer extensions, iSCSI data digests, and attacks."""

import asyncio
import contextlib
import ssl
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.request_scope import DocumentBudget
from impl.components.volumes.block.iscsi.login import Login
from impl.components.volumes.block.iscsi.target import PREFIX, IscsiServer
from impl.components.volumes.block.nbd.handshake import NbdServer
from impl.components.volumes.block.nvme.target import DISCOVERY, NvmeServer
from impl.components.volumes.block.scsi.commands import COMMANDS, execute
from impl.components.volumes.block.scsi.task import Nexus, ScsiError, Task, Unit
from impl.components.volumes.block.serving import LOGINS_MAX, LOGINS_PER_ADDRESS_MAX, Connection, Port, digest
from impl.components.volumes.disk import VolumeDevice
from impl.components.volumes.settings import ChapAccount, VolumeSettings
from impl.components.volumes.tests.rig import Rig, filled
from impl.config.schema import Address
from impl.tests.waiting import until

GIB = 1 << 30


@dataclass
class Client:
    rig: Rig
    reader: asyncio.StreamReader
    send: Callable[[bytes], None]
    port: int
    budget: DocumentBudget

    async def take(self, shape: str) -> tuple[int, ...]:
        return struct.unpack(shape, await self.reader.readexactly(struct.calcsize(shape)))


@contextlib.asynccontextmanager
async def client_of(server: Callable[[Rig], Callable[[Connection], Awaitable[None]]]) -> AsyncIterator[Client]:
    rig = Rig()
    await rig.operations.create("v", 8 * GIB)
    budget = DocumentBudget(128 * 2**20, wait_s=60)
    address = await (port := Port(server(rig), budget)).listen(Address("127.0.0.1", 0))
    reader, writer = await asyncio.open_connection(address.host, address.port)
    async with asyncio.timeout(60):
        yield Client(rig, reader, writer.write, address.port, budget)
    writer.close()
    await port.close()


def option(number: int, payload: bytes = b"") -> bytes:
    return struct.pack("!8sII", b"IHAVEOPT", number, len(payload)) + payload


@pytest.mark.parametrize(("flags", "padding"), [(1, 124), (3, 0)])
def test_the_nbd_option_export_name_gets_its_reply(flags: int, padding: int) -> None:
    async def check() -> None:
        async with client_of(lambda rig: NbdServer(rig.gateway, is_anonymous=True).serve) as client:
            client.send(flags.to_bytes(4) + option(1, b"v") + struct.pack("!IHHQQI", 0x25609513, 0, 3, 7, 0, 0))
            assert await client.take(f"!18xQ2x{padding}xIIQ") == (8 * GIB, 0x67446698, 0, 7)

    asyncio.run(check())


@pytest.mark.parametrize("attack", [option(1, b"v"), option(5) + option(1, b"v")], ids=["no TLS", "injected"])
def test_plain_text_opens_no_export_that_needs_tls(attack: bytes) -> None:
    async def check() -> None:
        async with client_of(
            lambda rig: NbdServer(rig.gateway, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).serve
        ) as client:
            client.send((3).to_bytes(4) + attack)
            assert await client.reader.read() == b"NBDMAGICIHAVEOPT\0\3"

    asyncio.run(check())


def test_extended_headers_carry_long_ranges_and_a_resize_needs_permission() -> None:
    async def check() -> None:
        async with client_of(lambda rig: NbdServer(rig.gateway, is_anonymous=True).serve) as client:

            async def ask(command: int, start: int, length: int, payload: bytes = b"") -> tuple[int, bytes]:
                client.send(struct.pack("!IHHQQQ", 0x21E41C71, 0, command, 7, start, length) + payload)
                magic, flags, kind, cookie, echoed, size = await client.take("!IHHQQQ")
                assert (magic, flags, cookie, echoed) == (0x6E8A278C, 1, 7, start)
                return kind, await client.reader.readexactly(size)

            contexts = option(10, struct.pack("!I1sII15s", 1, b"v", 1, 15, b"base:allocation"))
            client.send((3).to_bytes(4) + option(11) + contexts + option(7, b"\0\0\0\1v\0\0"))
            await client.reader.readuntil(struct.pack("!III", 7, 1, 0))
            assert await ask(1, 5 * GIB, 1024, filled(1, 2)) == await ask(4, 0, 5 * GIB + 512) == (0, b"")
            assert await ask(0, 5 * GIB, 1024) == (1, (5 * GIB).to_bytes(8) + filled(0, 1) + filled(1, 1))
            assert await ask(7, 5 * GIB, 1024) == (6, struct.pack("!II4Q", 0, 2, 512, 3, 512, 0))
            assert (await ask(8, 9 * GIB, 0))[1][:4] == (1).to_bytes(4)
            await client.rig.operations.configure("v", resizable=True)
            assert await ask(8, 9 * GIB, 0) == await ask(1, 8 * GIB, 512, filled(1, 1)) == (0, b"")

    asyncio.run(check())


async def log_in(client: Client, flags: int, keys: str, host: str = "iqn.test") -> tuple[int, bool]:
    """Send one iSCSI login request, and return its status and whether the target moves to the next stage."""
    text = f"InitiatorName={host} TargetName={PREFIX}v {keys} ".replace(" ", "\0").encode()
    client.send(struct.pack(">BB2xI40x", 0x43, flags, len(text)) + text + bytes(-len(text) % 4))
    answered, length, status = await client.take(">xB2xI28xH10x")
    await client.reader.readexactly(length + -length % 4)
    return status, bool(answered & 0x80)


@pytest.mark.parametrize("flags", [0x81, 0x83, 0x87, 0x8F, 0x03])
@pytest.mark.parametrize("keys", ["", "AuthMethod=None", "AuthMethod=CHAP", "CHAP_A=5", "CHAP_N=alice CHAP_R=0x"])
def test_no_login_skips_chap(flags: int, keys: str) -> None:
    async def check() -> None:
        settings = VolumeSettings(chap=(ChapAccount("alice", "alice-secret-1"),))
        async with client_of(lambda rig: IscsiServer(rig.gateway, settings, {}).serve) as client:
            assert not (await log_in(client, flags, keys))[1] and not client.rig.gateway.attached

    asyncio.run(check())


def test_iscsi_data_is_sent_with_its_digest_and_not_written_with_a_wrong_one() -> None:
    def command(number: int, flags: int, opcode: int, content: bytes = b"") -> bytes:
        header = struct.pack(">BB2xI8xIII4xB6xH7x", 1, flags, len(content), number, 512, number, opcode, 1)
        return header + digest(header) + content

    async def check() -> None:
        async with client_of(lambda rig: IscsiServer(rig.gateway, VolumeSettings(("iscsi",)), {}).serve) as client:
            assert await log_in(client, 0x87, "HeaderDigest=CRC32C DataDigest=CRC32C,None") == (0, True)
            right = digest(filled(1, 1))
            client.send(command(0, 0xA0, 0x2A, filled(1, 1)) + right)
            assert await client.take(">B2xB48x") == (0x21, 0)
            client.send(command(1, 0xC0, 0x28))
            assert (await client.reader.readexactly(52 + 516 + 52))[52:-52] == filled(1, 1) + right
            client.send(command(2, 0xA0, 0x2A, filled(2, 1)) + right)
            assert await client.reader.read() == b""
            async with client.rig.open() as disk:
                assert await disk.read(0, 512) == filled(1, 1)

    assert digest(bytes(32)).hex() == "aa36918a", "RFC 7143, A.4"
    asyncio.run(check())


@pytest.mark.parametrize(("hosts", "status"), [(("chap:bob",), 0), (("chap:alice", "chap:bob"), 0x18)])
def test_an_idle_host_loses_its_reservation_only_if_it_is_removed(
    monkeypatch: pytest.MonkeyPatch, hosts: tuple[str, ...], status: int
) -> None:
    monkeypatch.setattr(Login, "_response", lambda *_: b"")  # Every CHAP challenge has the empty response.
    settings = VolumeSettings(chap=tuple(ChapAccount(user, f"secret-of-{user}") for user in ("alice", "bob")))

    async def reserve(client: Client, user: str) -> int:
        """Log in as `user`, send RESERVE(6), and return its SCSI status."""
        for keys in ("AuthMethod=CHAP", "CHAP_A=5", f"CHAP_N={user} CHAP_R=0x"):
            assert (await log_in(client, 0x83, keys, f"iqn.{user}"))[0] == 0
        client.send(struct.pack(">BB30xB15x", 1, 0x80, 0x16))
        return (await client.take(">3xB44x"))[0]

    async def check() -> None:
        async with client_of(lambda rig: IscsiServer(rig.gateway, settings, {}).serve) as first:
            assert await reserve(first, "alice") == 0
            await first.rig.operations.configure("v", hosts=hosts)
            reader, writer = await asyncio.open_connection("127.0.0.1", first.port)
            with contextlib.closing(writer):
                assert await reserve(replace(first, reader=reader, send=writer.write), "bob") == status
            assert status or await first.reader.read() == b"", "the former holder is disconnected"

    asyncio.run(check())


async def scsi(disk: VolumeDevice, port: str, cdb: bytes, content: bytes = b"") -> int:
    """Execute a SCSI command, and return its status, which is 0 for success."""
    nexus = Nexus(port, Unit(), disk, disk.size_bytes, lambda: None, lambda: None)
    try:
        await execute(Task(nexus, 0, cdb.ljust(16, b"\0"), content))
    except ScsiError as failure:
        return failure.status
    return 0


def test_a_persistent_reservation_moves_with_its_volume_until_it_is_preempted() -> None:
    async def reserve_out(disk: VolumeDevice, port: str, action: int, *keys: int) -> None:
        assert not await scsi(disk, port, struct.pack(">BBB2xI", 0x5F, action, 1, 24), struct.pack(">QQ8x", *keys))

    async def check() -> None:
        rig, write = Rig(), struct.pack(">B6xH", 0x2A, 1)
        await rig.operations.create("v", GIB)
        async with rig.open() as disk:
            for step in (("a", 0, 0, 2**64 - 1), ("b", 0, 0, 2), ("a", 1, 2**64 - 1, 0)):
                await reserve_out(disk, *step)
        async with rig.after_crash().open() as disk:
            assert [await scsi(disk, port, write, filled(1, 1)) for port in "ab"] == [0, 0x18]
            await reserve_out(disk, "b", 4, 2, 2**64 - 1)
            assert [await scsi(disk, port, write, filled(1, 1)) for port in "ab"] == [0x18, 0]

    asyncio.run(check())


@given(st.lists(st.sampled_from((0, 0, 0, 0, 1, 8, 24, 255)), min_size=15, max_size=15), st.sampled_from((0, 24, 512)))
def test_any_scsi_command_ends_with_a_status(fields: list[int], size_bytes: int) -> None:
    async def check() -> None:
        rig = Rig()
        await rig.operations.create("v", 128 * 1024)
        async with rig.open() as disk:
            for opcode, action in COMMANDS:
                cdb = bytes((opcode, fields[0] if action is None else action, *fields[1:]))
                assert await scsi(disk, "a", cdb, bytes(fields * 35)[:size_bytes]) in (0, 2, 0x18)

    asyncio.run(check())


@pytest.mark.gate
@pytest.mark.parametrize("function", [4, 5, 6, 7])
def test_a_host_that_was_shut_out_cannot_abort_the_commands_of_others(function: int) -> None:
    async def check() -> None:
        async with client_of(lambda rig: IscsiServer(rig.gateway, VolumeSettings(("iscsi",)), {}).serve) as client:
            assert await log_in(client, 0x87, "") == (0, True)
            await client.rig.operations.configure("v", hosts=("chap:alice",))
            client.send(struct.pack(">BB46x", 0x42, 0x80 | function))
            assert await client.reader.read(48) == b""

    asyncio.run(check())


def capsule(entry: bytes, content: bytes = b"") -> bytes:
    return struct.pack("<4BI64s", 4, 0, 72, 72 if content else 0, 72 + len(content), entry) + content


async def connect_to_discovery(client: Client) -> None:
    client.send(struct.pack("<4BI120x", 0, 0, 128, 0, 128))
    client.send(capsule(b"\x7f\0\0\0\1", struct.pack("256x768s", DISCOVERY.encode())))
    assert await client.take("<150xH") == (0,)


def test_a_name_that_is_not_utf_8_is_refused_by_each_protocol() -> None:
    async def check() -> None:
        async with client_of(lambda rig: NbdServer(rig.gateway, is_anonymous=True).serve) as client:
            client.send((3).to_bytes(4) + option(7, b"\0\0\0\1\xe4\0\0") + option(1, b"\xe4"))
            assert (await client.reader.read()).endswith(b"the name is not UTF-8")
        async with client_of(lambda rig: IscsiServer(rig.gateway, VolumeSettings(("iscsi",)), {}).serve) as client:
            text = f"InitiatorName=iqn.ä\0TargetName={PREFIX}v\0".encode("latin-1")
            client.send(struct.pack(">BB2xI40x", 0x43, 0x87, len(text)) + text + bytes(-len(text) % 4))
            assert await client.reader.read(1) == b""
        async with client_of(lambda rig: NvmeServer(rig.gateway, {"n1": Address("127.0.0.1", 1)}).serve) as client:
            client.send(struct.pack("<4BI120x", 0, 0, 128, 0, 128))
            client.send(capsule(b"\x7f\0\0\0\1", struct.pack("256x256s512s", DISCOVERY.encode(), b"nqn.\xe4")))
            assert await client.take("<150xH") != (0,)

    asyncio.run(check())


def test_nvme_discovery_takes_none_of_the_ports_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    async def check() -> None:
        async with client_of(lambda rig: NvmeServer(rig.gateway, {"n1": Address("n1", 4420)}).serve) as client:
            await connect_to_discovery(client)

    monkeypatch.setattr("impl.components.volumes.block.serving.CONNECTIONS_MAX", 0)
    asyncio.run(check())


@pytest.mark.gate
def test_an_outsider_cannot_pile_up_responses_of_nvme_discovery() -> None:
    """Each command of 72 bytes asks for a MiB."""
    connections = list[Connection]()

    async def serve(rig: Rig, connection: Connection) -> None:
        connections.append(connection)
        await NvmeServer(rig.gateway, {"n1": connection.local}).serve(connection)

    async def check() -> None:
        async with client_of(lambda rig: partial(serve, rig)) as client:
            await connect_to_discovery(client)
            client.send(b"".join(capsule(struct.pack("<BxH28xI4xB", 2, n, 2**20, 0x70)) for n in range(32)))
            for _ in range(32):
                assert await client.take(f"<32xQ{2**20 - 16}x22xH") == (1, 0)
                assert connections[0].writer.transport.get_write_buffer_size() < 2**21

    asyncio.run(check())


def test_idle_connections_before_login_displace_only_each_other() -> None:
    async def check() -> None:
        async with client_of(lambda rig: NbdServer(rig.gateway, is_anonymous=True).serve) as client:
            client.send((3).to_bytes(4) + option(1, b"v"))
            await client.take("!18xQ2x")
            outsiders = []
            for source_ip in ("127.0.0.2", *["127.0.0.1"] * 2 * LOGINS_MAX):
                outsiders.append(await asyncio.open_connection("127.0.0.1", client.port, local_addr=(source_ip, 0)))
                await outsiders[-1][0].readexactly(18)
            await until(lambda: sum(not reader.at_eof() for reader, _ in outsiders) == 1 + LOGINS_PER_ADDRESS_MAX)
            assert not outsiders[0][0].at_eof()
            client.send(struct.pack("!IHHQQI", 0x25609513, 0, 3, 7, 0, 0))
            assert await client.take("!4xIQ") == (0, 7)
            for _, writer in outsiders:
                writer.close()

    asyncio.run(check())


def test_read_data_counts_against_the_memory_budget_until_the_host_receives_it() -> None:
    async def check() -> None:
        async with client_of(lambda rig: NbdServer(rig.gateway, is_anonymous=True).serve) as client:
            size_bytes = client.budget.share
            client.send(
                (3).to_bytes(4) + option(1, b"v") + struct.pack("!IHHQQI", 0x25609513, 0, 0, 7, 0, size_bytes) * 3
            )
            await client.take("!18xQ2x")
            for _ in range(3):
                assert await client.take("!4xIQ") == (0, 7)
                assert client.budget.held_bytes == size_bytes
                await client.reader.readexactly(size_bytes)
            await until(lambda: not client.budget.held_bytes)

    asyncio.run(check())
