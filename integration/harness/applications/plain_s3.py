"""A minimal S3 client that retries, as the library of the applications in this folder."""

import json
import os
import uuid
from contextlib import closing
from http.client import HTTPConnection

PROCESS_ID = uuid.uuid4().hex


def send_once(method, key, body, headers):
    with closing(HTTPConnection(os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"))) as connection:
        connection.request(method, f"/bucket/{key}", body, headers)
        response = connection.getresponse()
        return response.status, response.read(), response.getheader("ETag")


def send(*request):
    while (response := send_once(*request))[0] >= 500:
        pass
    return response


def get(key, default):
    """Return an object's JSON value, and the condition that it has not changed."""
    status, body, etag = send("GET", key, None, {})
    return (json.loads(body), {"If-Match": etag}) if status == 200 else (default, {"If-None-Match": "*"})


def put(key, value, condition):
    return send("PUT", key, json.dumps(value), condition)[0] == 200
