"""A proxy between a client and its node that triggers an action once, after a given number of bytes.

The proxy lets a test inject a fault at a fixed point of a client's work, whatever the client's speed. The test needs no
timing, and the client cannot get past that point until the action has finished.
"""

import socket
import threading
from collections.abc import Callable

PIECE_BYTES = 256 * 1024


class Tripwire:
    """A TCP proxy from `port` to `target_port` that calls `pull` once, when `after_bytes` have passed through it.

    Both directions count, and all traffic pauses during the call. `beyond_bytes` counts the traffic after the call.
    """

    def __init__(self, target_port: int, after_bytes: int, pull: Callable[[], None]) -> None:
        self.beyond_bytes = 0
        self._target_port = target_port
        self._left_bytes = after_bytes
        self._pull = pull
        self._counting = threading.Lock()
        self._listening = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.port = self._listening.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)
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
                near.close()
                continue
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for source, sink in ((near, far), (far, near)):
                threading.Thread(target=self._pass_on, args=(source, sink), daemon=True).start()

    def _pass_on(self, source: socket.socket, sink: socket.socket) -> None:
        try:
            while received := source.recv(PIECE_BYTES):
                self._count(len(received))
                sink.sendall(received)
            sink.shutdown(socket.SHUT_WR)
        except OSError:
            for end in (source, sink):  # one direction is gone, and nothing else would close the other
                try:
                    end.shutdown(socket.SHUT_RDWR)
                except OSError:
                    pass  # already closed
        # Both sockets are closed once both directions have ended and nothing refers to them any more.

    def _count(self, size_bytes: int) -> None:
        with self._counting:
            if self._left_bytes <= 0:
                self.beyond_bytes += size_bytes
                return
            self._left_bytes -= size_bytes
            if self._left_bytes <= 0:
                self._pull()  # the lock holds up all other traffic until this is done
