"""Small applications whose clients do something besides their writes. The option `kind` selects one."""

import atexit
import os
import time
import uuid

import plain_s3 as s3

options = {"kind": ""}
kind, me = options["kind"], uuid.uuid4().hex
model = "mutex" if kind == "locked-maintenance" else "set"
single_writer = kind == "session-lock"
timeout_s = 60 if kind == "request-at-exit" else 2
environment = {"CLIENT": "{{ client }}"}


def lock(owner):
    while not s3.put("lock", owner, {"If-None-Match": "*"}) and s3.get("lock", "")[0] != owner:
        time.sleep(0.1)


def acquire(bucket):
    lock(me)


def release(bucket):
    s3.send("DELETE", "lock", None, {})


def set_up(bucket):
    if kind == "locked-set-up":
        lock(me)
        release(bucket)


def add(bucket, value):
    if kind == "session-lock":
        lock(me)
        atexit.register(release, bucket)
    if kind == "request-at-exit":
        atexit.register(s3.put, "closed", me, {})
    if s3.send_once("PUT", f"values/{value}", "", {})[0] != 200:
        while kind == "endless-after-error":
            s3.get("never", "")
            time.sleep(0.1)
        raise OSError("the write has failed")
    if kind == "request-at-exit" and os.environ["CLIENT"] == "rival":
        time.sleep(6)  # longer than a client may take to exit


def read(bucket):
    return [value for value in range(1, 8) if s3.send("GET", f"values/{value}", None, {})[0] == 200]


def tidy(bucket):
    lock(f"{me}-tidy")
    release(bucket)


maintenance = [tidy] if model == "mutex" else []
if kind == "endless-after-error":
    recover = release
