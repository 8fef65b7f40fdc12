"""A proxy between two nodes that forwards everything and counts the frames that cross it.

It decodes frames independently, from their documented header, so that it counts what is really on the wire.
"""

import select
import socket
import struct
import threading
from collections import Counter

import msgspec

RECORD = struct.Struct("!I16s")
HEADER = struct.Struct("!IIB")
NAMES = {1: "ask", 2: "response", 9: "put_part", 10: "get_part", 11: "part_follows", 13: "scan"}
REQUESTS, RESPONSES = (1, 13), (2, 3)  # ask and scan; response and failed
SYSTEM_START, PARTS_START = "/", "/p/"


class Wiretap:
    """A TCP proxy in front of a node that counts peer protocol frames by kind, in `frames`.

    To send another node's connections through the proxy, put its `address` into the cluster's `routes`.
    """

    def __init__(self, target_port: int) -> None:
        self.frames: Counter[str] = Counter()
        self.system_requests = 0
        """The number of requests about system paths other than parts, which `frames` does not count.

        Leases and background jobs cause these requests.
        """
        self._pending: dict[socket.socket, set[int]] = {}
        """The ids of each connection's unanswered requests, keyed by both of the connection's sockets."""
        self._counting = threading.Lock()
        self._target_port = target_port
        self._listening = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listening.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listening.close()

    def is_quiet(self) -> bool:
        """Return whether all received bytes have been counted, and every counted request has been answered."""
        with self._counting:
            unread = select.poll()
            for source in self._pending:
                unread.register(source, select.POLLIN)
            return not unread.poll(0) and not any(self._pending.values())

    def _accept(self) -> None:
        while True:
            try:
                near, _ = self._listening.accept()
            except OSError:
                return
            try:
                far = socket.create_connection(("127.0.0.1", self._target_port))
            except OSError:
                near.close()  # the target is not listening yet; the dialling node will try again
                continue
            pending: set[int] = set()
            with self._counting:
                self._pending |= {near: pending, far: pending}
            for source, sink in ((near, far), (far, near)):
                threading.Thread(target=self._pass_on, args=(source, sink, pending), daemon=True).start()

    def _pass_on(self, source: socket.socket, sink: socket.socket, pending: set[int]) -> None:
        handshake, rest = True, b""
        try:
            while source.recv(1, socket.MSG_PEEK):
                with self._counting:  # so that `is_quiet` finds each byte either unread or counted
                    received = source.recv(65536)
                    rest += received
                    if handshake and b"\r\n\r\n" in rest:
                        handshake, rest = False, rest.partition(b"\r\n\r\n")[2]
                    if not handshake:
                        rest = self._count(rest, pending)
                sink.sendall(received)
        except OSError:
            pass
        finally:
            with self._counting:
                for end in (source, sink):
                    self._pending.pop(end, None)
                    end.close()

    def _count(self, rest: bytes, pending: set[int]) -> bytes:
        while len(rest) >= RECORD.size:
            end = RECORD.size + RECORD.unpack_from(rest)[0]
            if len(rest) < end:
                break
            at = RECORD.size
            while at < end:
                length, request_id, kind = HEADER.unpack_from(rest, at)
                at += HEADER.size + length
                if kind in REQUESTS:
                    if _is_system(kind, rest[at - length : at]):
                        self.system_requests += 1
                        continue
                    pending.add(request_id)
                elif kind in RESPONSES:
                    if request_id not in pending:
                        continue  # to a background call
                    pending.remove(request_id)
                if kind in NAMES:
                    self.frames[NAMES[kind]] += 1
            rest = rest[end:]
        return rest


def _is_system(kind: int, payload: bytes) -> bool:
    path: str = msgspec.msgpack.decode(payload)[1 if NAMES[kind] == "ask" else 0]
    return path.startswith(SYSTEM_START) and not path.startswith(PARTS_START)
