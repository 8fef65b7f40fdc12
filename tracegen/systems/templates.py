"""The requests of a TOML plug-in: Jinja templates of an HTTP request or a command, and expressions on the response."""

import base64
import http.client
import json
import subprocess
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from email.utils import parsedate_to_datetime
from functools import cache
from typing import Any, Final
from urllib.parse import urlsplit

import jinja2
import msgspec

from tracegen.core.errors import HarnessError
from tracegen.core.system import Address, Refused

SHOWN_CHARACTERS: Final = 200
RESPONSE_BYTES_MAX: Final = 16 * 1024 * 1024
Variables = Mapping[str, object]
_EXACTLY: Final = "surrogateescape"
"""The error handler under which different responses stay different, even if they are not UTF-8."""

_JINJA: Final = jinja2.Environment(undefined=jinja2.StrictUndefined, keep_trailing_newline=True)
_JINJA.filters.update(
    b64encode=lambda value: base64.b64encode(str(value).encode(errors=_EXACTLY)).decode(),
    b64decode=lambda text: base64.b64decode(text).decode(errors=_EXACTLY),
    fromjson=json.loads,
    http_date=lambda text: parsedate_to_datetime(text).timestamp(),
    int=int,  # Jinja's own turns an error message into 0, which would look like a wrong response
)


class UnexpectedResponse(Exception):
    """A response fits neither `ok` nor `refused` of its template, or cannot be evaluated, so the outcome is unknown."""


class RequestTemplate(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An HTTP request or a command in a TOML plug-in, with the rules for interpreting its response.

    Exactly one of `http` and `run` must be given. They, `headers` and `body` are Jinja templates. `ok`, `refused` and
    `result` are Jinja expressions over `status` (a command's exit code), `text`, `json`, `headers` and `stderr`.

    Attributes:
        http: The request, as "METHOD /path" or "METHOD URL".
        run: The command and its arguments.
        body: The request's body, or the command's standard input.
        ok: Whether the request succeeded. The default is a status of 2xx, or the exit code 0.
        refused: Whether the request certainly had no effect. This is tested before `ok`.
        result: The value to return on success.
    """

    http: str = ""
    run: tuple[str, ...] = ()
    headers: dict[str, str] = {}
    body: str = ""
    ok: str = ""
    refused: str = "false"
    result: str = "json if json is defined else text or none"
    timeout_s: float = 2.0

    def __post_init__(self) -> None:
        if bool(self.http) == bool(self.run):
            raise ValueError("give either `http` or `run`")
        if self.http and not self.http.partition(" ")[0].isalpha():
            raise ValueError(f'`http` is {self.http!r}; use a method and a path, such as "GET /health"')
        for source in (self.ok, self.refused, self.result):
            try:
                _expression(source or "none")
            except jinja2.TemplateSyntaxError as error:
                raise ValueError(f"{source!r} is not a Jinja expression: {error}") from None

    def send(self, address: Address, variables: Variables) -> Any:
        """Fill in the templates, send the request or run the command, and return the value of `result`.

        An HTTP request goes to `address`, unless it has a full URL.

        Raises:
            Refused: The request certainly had no effect: `refused` is true, or no connection could be made.
            HarnessError: A template is invalid, or the command cannot be run.
            UnexpectedResponse: The response is not `ok`, or cannot be evaluated. After this or any other error, such as
                a timeout, the outcome is unknown.
        """
        response = self._request(address, variables) if self.http else self._command(variables)
        with suppress(ValueError):
            response["json"] = json.loads(response["text"])
        shown = f"status {response['status']}: {(response['text'] or response['stderr'])[:SHOWN_CHARACTERS]}"
        known = {**variables, **response}
        if _evaluate(self.refused, known, shown):
            raise Refused(shown)
        if not _evaluate(self.ok or ("200 <= status < 300" if self.http else "status == 0"), known, shown):
            raise UnexpectedResponse(shown)
        return _evaluate(self.result, known, shown)

    def _request(self, address: Address, variables: Variables) -> dict[str, Any]:
        method, _, target = render(self.http, variables).partition(" ")
        headers = {name: render(value, variables) for name, value in self.headers.items()}
        url, body = urlsplit(target), render(self.body, variables).encode()
        kind = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
        with closing(kind(url.netloc or str(address), timeout=self.timeout_s)) as connection:
            try:
                connection.connect()
            except OSError as error:
                raise Refused(f"no connection: {error}") from None
            connection.request(method, url._replace(scheme="", netloc="").geturl(), body or None, headers)
            with connection.getresponse() as response:
                text = _body(response).decode(errors=_EXACTLY).strip()
        received = {name.lower(): value for name, value in response.getheaders()}
        return {"status": response.status, "text": text, "headers": received, "stderr": ""}

    def _command(self, variables: Variables) -> dict[str, Any]:
        command, body = [render(part, variables) for part in self.run], render(self.body, variables)
        try:
            ended = subprocess.run(
                command, input=body, capture_output=True, encoding="utf-8", errors=_EXACTLY, timeout=self.timeout_s
            )
        except (FileNotFoundError, PermissionError) as error:
            raise HarnessError(f"cannot run {command[0]!r}: {error.strerror}") from None
        return {"status": ended.returncode, "text": ended.stdout.strip(), "headers": {}, "stderr": ended.stderr.strip()}


def render(source: str, variables: Variables) -> str:
    """Return a Jinja template's text, filled in. Raise `HarnessError` if it is invalid or uses an unknown variable."""
    try:
        return _template(source).render(variables)
    except jinja2.TemplateError as error:
        raise HarnessError(f"the template {source!r} is wrong: {error}; it can use {', '.join(variables)}") from None


def _body(response: http.client.HTTPResponse) -> bytes:
    body = response.read(RESPONSE_BYTES_MAX + 1)
    if len(body) > RESPONSE_BYTES_MAX:
        raise UnexpectedResponse(f"the response is longer than {RESPONSE_BYTES_MAX:,} bytes")
    if response.length:  # a read with a limit does not check this
        raise http.client.IncompleteRead(body, response.length)
    return body


def _evaluate(source: str, variables: Variables, response: str) -> Any:
    try:
        value = _expression(source)(**variables)
        bool(value)  # raises if it is undefined
    except (jinja2.TemplateError, ValueError, TypeError) as error:
        raise UnexpectedResponse(f"{source!r} fails ({error}) on {response}") from None
    return value


@cache
def _template(source: str) -> jinja2.Template:
    return _JINJA.from_string(source)


@cache
def _expression(source: str) -> Callable[..., Any]:
    return _JINJA.compile_expression(source, undefined_to_none=False)
