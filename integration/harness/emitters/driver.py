"""A script that emits trace events from several threads with the Python emitter, for ../test_emitters.py."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from amberio_trace import Trace

SAMPLE = {"text": '"\\\n\0\x1f\u00e9\U0001f600', "none": None, "yes": True, "list": [-1, 2**63 - 1]}


def tick(lane: int, last: str) -> None:
    done, cause = last.split(":")
    with suppress(OSError):
        for count in range(int(done) + 1, int(done) + 1 + int(ticks)):
            cause = trace.emit("Tick", cause, lane=str(lane), count=count, sample=SAMPLE)
            os.write(1, f"{cause}\n".encode())


directory, node, ticks, *lanes = sys.argv[1:]
with Trace(directory, node) as trace:
    with suppress(ValueError):
        trace.emit("Reserved", seq=0)
    with ThreadPoolExecutor(len(lanes)) as threads:
        list(threads.map(tick, range(len(lanes)), lanes))
    print("waiting", flush=True)
    sys.stdin.read()
    with suppress(OSError):
        trace.emit("Last")
