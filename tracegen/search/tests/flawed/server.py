"""A store with one file for each key, and a bug that shows after every restart. No test of it depends on a race."""

import json
import os
import socket
import sys
from pathlib import Path


def emit(event: str, is_good: bool = True) -> None:
    with (traces / "n1.ndjson").open("a") as file:
        file.write(json.dumps({"event": event, "good": is_good}) + "\n")


port, directory, traces = int(sys.argv[1]), Path(sys.argv[2]), Path(sys.argv[3])
with (directory / "pids").open("a") as pids:
    print(os.getpid(), file=pids)
starts = len((directory / "pids").read_text().split())
bug = sys.argv[4] if starts > 1 else "none"
if bug == "exits" or (bug == "exits-once" and starts == 2):
    sys.exit("the journal is torn")
if starts > 1:
    emit("Recover", bug != "bad-recovery")
emit("Serve", bug != "bad-service")
listener = socket.create_server(("127.0.0.1", port))
while True:
    with listener.accept()[0] as peer:
        function, key, value = json.loads(peer.recv(999) or "[null, null, null]")
        if key in (None, "lost") or bug == f"no-{function}s" or sys.argv[4] == "never-serves":
            continue
        if function == "write":
            (directory / "new").write_text(str(value))
            (directory / "new").replace(directory / key)
        peer.sendall((directory / key).read_bytes() if (directory / key).exists() else b"null")
