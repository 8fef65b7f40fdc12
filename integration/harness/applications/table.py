"""A small table of data files and a head, for the tests of `tracegen app`. The option `flaw` changes one detail."""

import json
import re
import time
import uuid
from contextlib import suppress
from http.client import HTTPException

import plain_s3 as s3

options = {"flaw": "", "timeout_s": "60"}
flaw, timeout_s, concurrent_set_up = options["flaw"], float(options["timeout_s"]), True
ATTEMPTS = 3
handle = {}


def send(method, key, body=None, headers=None):
    """Make a few attempts, as an SDK does, and raise OSError unless the response is an ordinary one."""
    for _ in range(ATTEMPTS):
        with suppress(OSError, HTTPException):
            status, content, etag = s3.send_once(method, key, body, headers or {})
            if status in (200, 204, 404, 412) and b"<Code>InternalError" not in content:
                return status, content, etag
            if status == 403 and flaw == "trust-403" and method == "PUT":
                return 200, content, etag
    raise OSError(f"{method} {key} has failed")


def set_up(bucket):
    condition = {} if flaw == "blind-set-up" else {"If-None-Match": "*"}
    send("PUT", "head", json.dumps({"files": {}, "commits": []}), condition)


def commit(change):
    """Apply a function to the head's files, exactly once."""
    id = uuid.uuid4().hex
    for attempt in range(2 * ATTEMPTS):
        _, body, etag = send("GET", "head")
        head = json.loads(body)
        if id in head["commits"]:
            if flaw == "destructive-audit":
                send("PUT", "suspect", "")
            return
        if flaw == "stale-handle" and attempt == 0:
            head = handle.get("head", head)
        change(head["files"])
        head["commits"].append(id)
        is_blind = len(head["commits"]) == {"blind-first-write": 1, "blind-tenth-write": 10}.get(flaw)
        while (status := send("PUT", "head", json.dumps(head), {} if is_blind else {"If-Match": etag})[0]) != 200:
            if flaw != "endless-retry":
                break
            time.sleep(0.1)
        if status == 200:
            handle["head"] = head
            return
    raise OSError("too many conflicts")


def upload(name, value):
    id = re.search("<UploadId>(.*?)<", send("POST", f"{name}?uploads")[1].decode())[1]
    etag = send("PUT", f"{name}?uploadId={id}&partNumber=1", str(value))[2]
    parts = (
        f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    )
    send("POST", f"{name}?uploadId={id}", parts)  # the flaw: a 404 is taken for the answer to a repeated completion


def add(bucket, value):
    name = f"data/{uuid.uuid4().hex}"
    if flaw == "poisoned-handle" and handle.get("has_failed"):
        return
    try:
        upload(name, value) if flaw == "trust-missing-upload" else send("PUT", name, str(value))
    except OSError:
        handle["has_failed"] = True
        if flaw != "swallowed-error":
            raise
    commit(lambda files: files.update({str(value): name}))


def remove(bucket, value):
    with suppress(*[OSError] * (flaw == "swallowed-removal")):
        commit(lambda files: files.pop(str(value), None))


def read(bucket):
    return [int(send("GET", name)[1]) for name in json.loads(send("GET", "head")[1])["files"].values()]


def audit(bucket):
    if flaw == "stuck-audit" and send("PUT", "auditing", "", {"If-None-Match": "*"})[0] == 412:
        raise OSError("another audit is running")
    if flaw == "destructive-audit" and send("GET", "suspect")[0] == 200:
        commit(dict.clear)
    send("DELETE", "auditing")


maintenance = [audit]
