"""A toy table format that is correct whatever S3 does, unless `--set bug=NAME` plants one of `BUGS`.

A writer uploads a data file, and commits the file's name to the object `head` with a conditional write. The head
remembers every commit, so a writer that has lost a response can find out whether its commit took effect. Compaction
replaces all data files with one. Requests are not signed, because the harness's bucket accepts any credentials.
"""

import base64
import hashlib
import http.client
import json
import os
import uuid
from contextlib import closing
from urllib.parse import quote, urlsplit
from xml.etree import ElementTree

ATTEMPTS_MAX = 10
TIMEOUT_S = 5
BUGS = {  # name: (a fault that reveals the bug, the check that fails)
    "no-condition": ("hold", "history"),
    "commit-twice": ("applied-500", "history"),
    "false-conflict": ("applied-reset", "history"),
    "give-up-early": ("late", "history"),
    "ignore-409": ("409", "history"),
    "ignore-500": ("500", "history"),
    "ignore-503": ("503", "history"),
    "ignore-reset": ("reset", "history"),
    "trust-200": ("error-in-200", "history"),
    "trust-short-body": ("truncated", "history"),
    "first-page-only": ("short-page", "history"),
    "stop-at-empty-page": ("empty-page", "history"),
    "trust-batch-delete": ("partial-delete", "history"),
    "delete-before-commit": ("kill", "history"),
    "recreate-head": ("kill", "readable"),
    "stuck-lock": ("applied-500", "next-writer"),
    "separate-index": ("kill", "views"),
}


class Conflict(Exception):
    """The commit did not take effect, and never will."""


def set_up(bucket):
    if options["bug"] not in ("", *BUGS):
        raise ValueError(f"there is no bug {options['bug']!r}; use one of {', '.join(BUGS)}")
    send("PUT", f"{bucket}/head", json.dumps({"commits": [], "replaced": [], "index": []}))


def add(bucket, value):
    if has("stuck-lock") and send("PUT", f"{bucket}/lock", "locked", {"If-None-Match": "*"})[0] != 200:
        raise Conflict("the table is locked")
    name = uuid.uuid4().hex
    send("PUT", f"{bucket}/data/{name}", encode([value]))
    if has("separate-index"):
        commit(bucket, name)
        name += "-index"
    commit(bucket, name, added=[value])
    if has("stuck-lock"):
        send("DELETE", f"{bucket}/lock")


def read(bucket):
    return snapshot(bucket)[1]


def read_index(bucket):
    return get_head(bucket)[0]["index"]


def compact(bucket):
    old, values = snapshot(bucket)
    name = uuid.uuid4().hex
    garbage = [*(f"data/{each}" for each in old), f"staging/{name}"]
    send("PUT", f"{bucket}/staging/{name}", encode(values))
    send("PUT", f"{bucket}/data/{name}", headers={"x-amz-copy-source": f"{bucket}/staging/{name}"})
    if has("delete-before-commit"):
        delete(bucket, garbage)
    commit(bucket, name, replaced=old)
    delete(bucket, garbage)
    if has("trust-batch-delete"):
        head, etag = get_head(bucket)
        head["replaced"] = [each for each in head["replaced"] if each not in old]
        send("PUT", f"{bucket}/head", json.dumps(head), {"If-Match": etag})


options = {"bug": ""}
definite_errors = [Conflict]
maintenance = [compact]
views = [read_index]


def has(bug):
    return options["bug"] == bug


def commit(bucket, name, added=(), replaced=()):
    """Add the data file `name` to the head exactly once, with the values that it adds or the files that it replaces."""
    status = None
    for _ in range(ATTEMPTS_MAX):
        head, etag = get_head(bucket)
        if name in head["commits"] and not has("commit-twice"):
            return
        if set(replaced) & set(head["replaced"]):
            raise Conflict("another compaction has replaced these files")
        if status == "unknown":  # only with give-up-early: the write may still be on its way
            raise Conflict("the commit is not in the head")
        head["commits"].append(name)
        head["replaced"] += replaced
        head["index"] += added
        condition = {} if has("no-condition") else {"If-Match": etag}
        if has("recreate-head"):
            send("DELETE", f"{bucket}/head", headers=condition)
            condition = {"If-None-Match": "*"}
        status = (send_once if has("give-up-early") else send)("PUT", f"{bucket}/head", json.dumps(head), condition)[0]
        if status == 200:
            return
        if status == 412 and has("false-conflict"):
            raise Conflict("another writer was faster")
    raise TimeoutError("the head keeps changing")


def get_head(bucket):
    status, body, etag = send("GET", f"{bucket}/head")
    if status != 200:
        raise FileNotFoundError("the table has no head")
    return json.loads(body), etag


def snapshot(bucket):
    """Return the names of the live data files, and their values."""
    for _ in range(ATTEMPTS_MAX):
        head, stored = get_head(bucket)[0], list_files(bucket)
        names = [name for name in head["commits"] if name not in head["replaced"]]
        bodies = [send("GET", f"{bucket}/data/{name}")[1] for name in names if f"data/{name}" in stored]
        if get_head(bucket)[0]["replaced"] == head["replaced"]:  # otherwise a compaction may have deleted files
            return names, [int(word) for body in bodies for word in body.split()]
    raise TimeoutError("the table is compacted too often")


def encode(values):
    return "".join(f"{value:20}\n" for value in values)


def list_files(bucket):
    keys, position = [], ""
    while True:
        page = ElementTree.fromstring(send("GET", f"{bucket}?list-type=2&prefix=data%2F{position}")[1])
        found = [key.text for key in page.iterfind("{*}Contents/{*}Key")]
        keys += found
        if page.findtext("{*}IsTruncated") != "true":
            return keys
        if has("first-page-only" if found else "stop-at-empty-page"):
            return keys
        position = "&continuation-token=" + quote(page.findtext("{*}NextContinuationToken"), safe="")


def delete(bucket, keys):
    body = "<Delete>" + "".join(f"<Object><Key>{key}</Key></Object>" for key in keys) + "</Delete>"
    send("POST", f"{bucket}?delete", body, {"Content-MD5": base64.b64encode(hashlib.md5(body.encode()).digest())})


def send(method, path, body=None, headers=None):
    """Repeat a request until it has a definite response, as an SDK does. Return the status, the body and the ETag."""
    for _ in range(ATTEMPTS_MAX):
        if (response := send_once(method, path, body, headers or {}))[0] != "unknown":
            return response
    raise ConnectionError(f"{method} {path} keeps failing")


def send_once(method, path, body, headers):
    address = urlsplit(os.environ["AWS_ENDPOINT_URL"]).netloc
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        try:
            connection.request(method, f"/{path}", body, headers)
            response = connection.getresponse()
            status, content = response.status, response.read()
        except http.client.IncompleteRead as error:
            return response.status if has("trust-short-body") else "unknown", error.partial, None
        except (OSError, http.client.HTTPException):
            return 200 if method == "PUT" and has("ignore-reset") else "unknown", b"", None
    if method == "PUT" and has(f"ignore-{status}"):
        return 200, b"", None
    is_error_in_200 = (method, status) == ("PUT", 200) and b"<Error" in content and not has("trust-200")
    is_definite = status in (200, 204, 404, 412) and not is_error_in_200
    return status if is_definite else "unknown", content, response.getheader("ETag")
