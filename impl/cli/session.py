"""A command's connection to a cluster. Keys, region and certificates are found as the AWS CLI finds them."""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any, Final
from urllib.parse import quote, urlencode

import botocore.session
import msgspec
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from rich.console import RenderableType

from impl.api.admin.endpoints import PREFIX
from impl.cli.http import CommandError, HttpClient
from impl.cli.output import print_for_people, print_json

ENDPOINT: Final = "http://127.0.0.1:8080"
TIMEOUT_S: Final = 300.0
_BEFORE_DOT_SEGMENT: Final = re.compile(r"/(?=\.\.?(?:[/?]|$))")
_UNDECODED_BYTE: Final = re.compile(r"[\udc80-\udcff]")
"""A pattern for the surrogates that Python puts into an argument in place of bytes that are not UTF-8."""


class Session:
    """A command's connection to one node, which sends signed requests and prints results.

    If `endpoint` is None, the AWS profile's endpoint_url is used, or else `ENDPOINT`. The constructor raises
    CommandError if there is no access key, or if the endpoint is not an HTTP or HTTPS URL.
    """

    def __init__(self, endpoint: str | None, aws: botocore.session.Session, as_json: bool) -> None:
        self._aws = aws
        self._aws.get_component("credential_provider").remove("iam-role")  # waits for EC2, whose keys are not ours
        self._credentials = self._aws.get_credentials()
        if self._credentials is None:
            raise CommandError("no access key: export AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give --profile")
        self.endpoint: str = (endpoint or self._aws.get_scoped_config().get("endpoint_url", ENDPOINT)).rstrip("/")
        if not self.endpoint.startswith(("http://", "https://")):
            raise CommandError(f"the endpoint is {self.endpoint!r}; give a URL such as {ENDPOINT}")
        self.access_key_id: str = self._credentials.access_key
        self.as_json = as_json
        self._region = self._aws.get_config_variable("region") or "us-east-1"
        authorities = self._aws.get_config_variable("ca_bundle")
        self._connect = partial(
            HttpClient, self.endpoint, given_by="--endpoint or AMBERIO_ENDPOINT", ca_certs=authorities
        )
        self._http = self._connect(TIMEOUT_S)

    @contextmanager
    def timing_out_after(self, timeout_s: float) -> Iterator[None]:
        """Return a context in which a request raises Unavailable if it gets no response within `timeout_s`."""
        usual, self._http = self._http, self._connect(timeout_s)
        try:
            with self._http:
                yield
        finally:
            self._http = usual

    def admin(self, method: str, path: str, /, **fields: object) -> Any:
        """Call the admin API, and return its decoded JSON response. Raises CommandError if the call fails.

        `path` is relative to the API's prefix, such as "/cluster", and is not percent-encoded. `fields` go into the
        body of a PUT or POST, and otherwise into the query. Fields that are None are left out.
        """
        given = {name: value for name, value in fields.items() if value is not None}
        for text in (path, *given.values()):
            if isinstance(text, str) and _UNDECODED_BYTE.search(text):
                raise CommandError(f"{os.fsencode(text)!r} is not valid UTF-8; use a name that is")
        query, body = (None, msgspec.json.encode(given)) if method in ("PUT", "POST") else (given, b"")
        try:
            return msgspec.json.decode(self.send(method, PREFIX + path, query, body))
        except CommandError as error:
            if ":root is not authorized" in str(error):  # of an account that does not administer the cluster
                raise CommandError(f"{error}; use a key that has `root: true` in the file of keys") from None
            raise

    def pages(self, path: str, /, **query: object) -> Iterator[Any]:
        """Yield each decoded page of a listing, following `next_cursor` to the end.

        `path` includes the API's prefix, so it may belong to the admin API or the native API.
        """
        query = {name: value for name, value in query.items() if value is not None}
        while True:
            page = msgspec.json.decode(self.send("GET", path, query))
            yield page
            if page["next_cursor"] is None:
                return
            query["cursor"] = page["next_cursor"]

    def send(self, method: str, path: str, query: Mapping[str, object] | None = None, body: bytes = b"") -> bytes:
        """Send a signed request, and return the body of its response. Raises CommandError unless it succeeds."""
        target = quote(path) + (f"?{urlencode(query, quote_via=quote)}" if query else "")
        request = AWSRequest(method, self.endpoint + target, data=body)
        S3SigV4Auth(self._credentials.get_frozen_credentials(), "s3", self._region).add_auth(request)
        # urllib3 would resolve `.` and `..`, which are ordinary parts of a key; the signature is of the decoded path
        target = _BEFORE_DOT_SEGMENT.sub("%2F", target)
        return self._http.send(method, target, dict(request.headers), body).checked()

    def send_form(self, service: str, form: bytes) -> bytes:
        """Post a signed, URL-encoded form to the service "iam" or "sts", and return the JSON body of the response.

        Raises CommandError unless the request succeeds.
        """
        headers = {"Content-Type": "application/x-www-form-urlencoded", "Accept": "application/json"}
        request = AWSRequest("POST", f"{self.endpoint}/", headers, form)
        SigV4Auth(self._credentials.get_frozen_credentials(), service, self._region).add_auth(request)
        return self._http.send("POST", "/", dict(request.headers), form).checked()

    def client(self, service: str) -> Any:
        """Return a botocore client of the session's node for the service "s3", "iam" or "sts".

        An uncaught error of the client ends the command with exit code 2.
        """
        config = Config(s3={"addressing_style": "path"}, retries={"mode": "standard"})
        return self._aws.create_client(service, self._region, endpoint_url=self.endpoint, config=config)

    def show(self, result: object, *for_people: RenderableType) -> None:
        """Print `result` as JSON if --json was given, and otherwise the lines and tables in `for_people`."""
        if self.as_json:
            print_json(result)
        else:
            print_for_people(*for_people)
