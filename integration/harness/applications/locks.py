"""Small applications with a lock, for the tests of `tracegen app`. The option `flaw` changes one detail."""

import json
import threading
import time
import uuid
from pathlib import Path

import plain_s3 as s3

options = {"model": "set", "flaw": "", "lease_s": "0"}
model, flaw, lease_s = options["model"], options["flaw"], float(options["lease_s"])
ME = s3.PROCESS_ID if flaw == "id-from-import" else uuid.uuid4().hex


def owner():
    file = Path.home() / "id"
    if not file.exists():
        file.write_text(ME)
    return file.read_text()


def acquire(bucket):
    while (found := s3.get("lock", {}))[0].get("owner") != owner():
        if found[0].get("until", 0) > time.time():
            raise BlockingIOError("the lock is taken")
        lock = {"owner": owner(), "until": time.time() + (lease_s or 1e6)}
        if s3.put("lock", lock, {} if flaw == "check-then-lock" else found[1]):
            return


def release(bucket):
    lock, unchanged = s3.get("lock", {})
    if lock.get("owner") == owner():
        s3.put("lock", {"released": uuid.uuid4().hex}, {} if flaw == "blind-release" else unchanged)


def add(bucket, value):
    acquire(bucket)
    values = s3.get("values", [])[0]
    if s3.send_once("PUT", "values", json.dumps([*values, value]), {})[0] != 200:
        if flaw == "wipe":
            s3.put("values", [value], {})
        threading.Timer(0.5, release, [bucket]).start()
        raise OSError("the write has failed")
    release(bucket)


def read(bucket):
    values = s3.get("values", [])[0]
    return sum(values) if model == "counter" else values


def recover(bucket):
    if flaw == "broken-recovery":
        raise OSError("no permission")
    if not lease_s:
        s3.put("lock", {}, {})


definite_errors = [BlockingIOError]
