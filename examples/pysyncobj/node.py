# /// script
# requires-python = ">=3.11"
# dependencies = ["pysyncobj==0.3.17"]
# ///
"""A key-value server on PySyncObj. system.py starts it, with its settings as one JSON argument.

A request is a line such as `["write", "k1", 7]`, and the response is a line with the result as JSON. If the outcome is
unknown, the server closes the connection instead.
"""

import json
import socketserver
import sys
import threading
from contextlib import suppress

from amberio_trace import Trace
from pysyncobj import SyncObjConf, SyncObjException, replicated
from traced import TracedSyncObj

COMMAND_TIMEOUT_S = 1.0
RECONNECT_S = 0.3  # the default of 5 seconds is longer than most faults
NEVER = 10**9


class Store(TracedSyncObj):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._values = {}

    @replicated
    def execute(self, function, key, value):
        """Read or write a key. Reads go through the log too, because the library's local reads may be stale."""
        if function == "write":
            self._values[key] = value
        return self._values.get(key)


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        with suppress(SyncObjException, ConnectionError):
            for line in self.rfile:
                self.wfile.write(f"{json.dumps(self._result(*json.loads(line)))}\n".encode())

    def _result(self, function, key, value):
        store = self.server.store
        if function == "leader_term":
            return store._getTerm() if store._isLeader() else 0
        return store.execute(function, key, value, sync=True, timeout=COMMAND_TIMEOUT_S)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


def configuration(settings):
    """Return the library's settings. The three times keep the proportions of their defaults."""
    return SyncObjConf(
        autoTick=False,
        bindAddress=settings["peer_address"],
        journalFile=settings["journal"],
        appendEntriesBatchSizeBytes=settings["batch_bytes"],
        appendEntriesPeriod=settings["election_timeout_ms"] / 1000 / 4,
        raftMinTimeout=settings["election_timeout_ms"] / 1000,
        raftMaxTimeout=settings["election_timeout_ms"] / 1000 * 3.5,
        connectionRetryTime=RECONNECT_S,
        logCompactionMinEntries=NEVER,
        logCompactionMinTime=NEVER,
    )


def main(settings):
    conf = configuration(settings)
    store = Store(Trace(settings["traces"], settings["name"]), settings["cluster"], conf)
    server = Server(tuple(settings["client_address"]), Handler)
    server.store = store
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        store.doTick(conf.appendEntriesPeriod / 2)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
