"""A proxy between two nodes that forwards everything and counts the frames that cross it.

It decodes frames independently, from their documented header, so that it counts what is really on the wire.
"""

import socket
import struct
import threading
from collections import Counter

import msgspec

RECORD = struct.Struct("!I16s")
HEADER = struct.Struct("!IIB")
NAMES = {1: "ask", 2: "answer", 3: "scan", 4: "rows", 5: "put_part", 6: "stored", 7: "get_part", 8: "part_follows"}
LEASED = ("/b/", "/c/", "/u/")


class Wiretap:
    """Stands in for a node that another one dials: put its `address` into `routes`."""

    def __init__(self, target_port: int) -> None:
        self.frames: Counter[str] = Counter()
        self.leased_reads = 0
        """Requests about a bucket, or another leased register. They and their answers are not among `frames`."""
        self._leased_ids: set[int] = set()
        self._target_port = target_port
        self._listening = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listening.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listening.close()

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
            for source, sink in ((near, far), (far, near)):
                threading.Thread(target=self._pass_on, args=(source, sink), daemon=True).start()

    def _pass_on(self, source: socket.socket, sink: socket.socket) -> None:
        handshake, rest = True, b""
        try:
            while received := source.recv(65536):
                rest += received
                if handshake and b"\r\n\r\n" in rest:
                    handshake, rest = False, rest.partition(b"\r\n\r\n")[2]
                if not handshake:
                    rest = self._count(rest)
                sink.sendall(received)
        except OSError:
            pass
        finally:
            source.close()
            sink.close()

    def _count(self, rest: bytes) -> bytes:
        while len(rest) >= RECORD.size:
            end = RECORD.size + RECORD.unpack_from(rest)[0]
            if len(rest) < end:
                break
            at = RECORD.size
            while at < end:
                length, request_id, kind = HEADER.unpack_from(rest, at)
                at += HEADER.size + length
                if kind in NAMES:
                    self._count_frame(NAMES[kind], request_id, rest[at - length : at])
            rest = rest[end:]
        return rest

    def _count_frame(self, name: str, request_id: int, payload: bytes) -> None:
        if name == "ask" and msgspec.msgpack.decode(payload)[1].startswith(LEASED):
            self.leased_reads += 1
            self._leased_ids.add(request_id)
        elif name != "answer" or request_id not in self._leased_ids:
            self.frames[name] += 1
