"""Runs an application's clients, each as a session with its own endpoint, working directory, HOME and TMPDIR.

    async with open_application(Path("examples/apps/toy")) as application:
        writer = await application.client("writer", Bucket(endpoint, "bucket"), directory)
        reply = await writer.call("add", 1)

fork_server.py is the other end. A client inherits only the variables in `INHERITED`. Tools read credentials and
endpoints from too many variables to remove them one by one, and a test must never reach the user's real bucket.
"""

import asyncio
import json
import os
import re
import shutil
import signal
import socket
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import msgspec

from checker.operations import brief
from checker.support.progress import Notify
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted
from tracegen.runner.scenario_file import read_toml
from tracegen.systems.application import fork_server
from tracegen.systems.application.description import (
    FUNCTIONS,
    Command,
    Declaration,
    Description,
    find_description,
    parse_description,
)
from tracegen.systems.application.models import Reply
from tracegen.systems.dependencies import read_dependencies
from tracegen.systems.templates import RESPONSE_BYTES_MAX, Variables, render

INHERITED: Final = re.compile(
    r"PATH|USER|LOGNAME|LANG|LC_\w+|TZ|LD_LIBRARY_PATH|PYTHONPATH|JAVA_HOME|CLASSPATH|NODE_PATH|RUST_(LOG|BACKTRACE)"
)
CA_VARIABLES: Final = ("AWS_CA_BUNDLE", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "NODE_EXTRA_CA_CERTS")
SHARED_VARIABLE: Final = "SHARED_DIR"
LOG_FILE: Final = "output.log"
ERROR_CHARACTERS_MAX: Final = 600
LOAD_TIMEOUT_S: Final = 300
STOP_TIMEOUT_S: Final = 10
_COMMAND_NOT_FOUND: Final = 127  # Bash's exit code


@dataclass(frozen=True)
class Bucket:
    """The bucket as one client sees it.

    Attributes:
        endpoint: A URL such as "http://127.0.0.1:9000".
        ca_file: The certificate of the authority that clients must trust for an HTTPS endpoint, or "".
    """

    endpoint: str
    name: str
    ca_file: str = ""
    access_key: str = "tracegen"
    secret_key: str = "tracegen-secret"
    region: str = "us-east-1"

    def environment(self) -> dict[str, str]:
        """Return the environment variables that lead the AWS SDKs and Rust's object_store to this bucket."""
        return {
            **dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"), self.endpoint),
            **dict.fromkeys(("AWS_REGION", "AWS_DEFAULT_REGION"), self.region),
            "AWS_ACCESS_KEY_ID": self.access_key,
            "AWS_SECRET_ACCESS_KEY": self.secret_key,
            "AWS_ALLOW_HTTP": "true",
            "AWS_EC2_METADATA_DISABLED": "true",
            **dict.fromkeys(CA_VARIABLES if self.ca_file else (), self.ca_file),
        }


_NO_BUCKET: Final = Bucket("http://127.0.0.1:1", "bucket")  # without any endpoint, an SDK would contact AWS


class _ProcessEnded(HarnessError):
    """A client's process was killed or has crashed."""


class Client:
    """A running client of the application, which makes one call at a time. `Application.client` starts one."""

    def __init__(
        self,
        description: Description,
        variables: Variables,
        control: socket.socket,
        pid: int,
        streams: tuple[asyncio.StreamReader, asyncio.StreamWriter],
    ) -> None:
        self.pid = pid
        self.is_alive = True
        self._description = description
        self._variables = variables
        self._control = control
        self._reader, self._writer = streams

    async def call(self, function: str, argument: int | None = None) -> Reply:
        """Call one of the description's functions, and wait for its end without a time limit.

        The outcome is unknown if the client is killed or crashes. Cancelling the call kills the client.

        Raises:
            HarnessError: The description has a bug, such as an undefined name or a result of the wrong type.
        """
        description = self._description
        is_read = function == "read" or function in description.views
        try:
            if description.file.suffix == ".py":
                arguments = [self._variables["bucket"], *([] if argument is None else [argument])]
                reply = Reply(**await self._request("call", function, arguments, description.declared.options, is_read))
            else:
                reply = await self._run(description.functions[function], argument)
                reply = msgspec.structs.replace(reply, result=self._parse(reply.result or "") if is_read else None)
        except _ProcessEnded as error:
            return Reply("unknown", error=str(error))
        if reply.outcome != "ok":
            return Reply(reply.outcome, error=_one_line(redacted(reply.error, description.settings)))
        try:
            return Reply("ok", msgspec.convert(reply.result, description.model.state_type) if is_read else None)
        except msgspec.ValidationError as error:
            raise HarnessError(
                f"{description.file}: `{function}` returned {brief(reply.result)}, which does not fit the model "
                f"{description.declared.model}: {error}"
            ) from None

    async def finish(self) -> None:
        """Let an idle client end as a program does, which waits for its threads. Cancelling this kills the client."""
        with suppress(_ProcessEnded):
            await self._request("finish")
        self.kill()

    def pause(self) -> None:
        """Stop all of the client's processes until `resume` is called."""
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    def kill(self) -> None:
        """End all of the client's processes with SIGKILL. This does nothing if the client was killed before."""
        if self.is_alive:
            self._signal(signal.SIGKILL)
            self.is_alive = False
            self._writer.close()
            with suppress(OSError):  # the fork server has ended
                self._control.send(b"%d" % self.pid)

    def _signal(self, number: signal.Signals) -> None:
        if self.is_alive:
            fork_server.signal_client(self.pid, number)

    async def _request(self, method: str, *arguments: object) -> Any:
        """Call a method of `fork_server.Session` in the client's process, and return its result."""
        try:
            self._writer.write(msgspec.json.encode([method, arguments]) + b"\n")
            response = json.loads(await self._reader.readuntil())
        except (asyncio.IncompleteReadError, ConnectionError):
            reason = "the client crashed" if self.is_alive else "the client was killed"
            self.kill()
            raise _ProcessEnded(reason) from None
        except asyncio.LimitOverrunError:
            raise HarnessError(
                f"{self._description.file}: a call's output exceeds {RESPONSE_BYTES_MAX:,} bytes"
            ) from None
        except asyncio.CancelledError:
            self.kill()
            raise
        if "bug" in response:
            raise HarnessError(response["bug"])
        return response["result"]

    async def _run(self, command: Command, value: int | None = None) -> Reply:
        """Run a command of the description, and return a reply whose result is the standard output."""
        # Without pipefail, a read that fails at the start of a pipeline would look like an empty state.
        words = ["bash", "-e", "-o", "pipefail", "-c", command] if isinstance(command, str) else command
        variables = {**self._variables, **({} if value is None else {"value": value})}
        status, stdout, stderr = await self._request("run", [render(word, variables) for word in words])
        if status == 0:
            return Reply("ok", stdout)
        if status == _COMMAND_NOT_FOUND:
            raise HarnessError(f"{self._description.file}: {_one_line(stderr)}; install the program, or add it to PATH")
        is_definite = any(
            re.search(each, stdout + stderr) if isinstance(each, str) else each == status
            for each in self._description.declared.definite_errors
        )
        return Reply("failed" if is_definite else "unknown", error=f"exit code {status}: {stderr or stdout}")

    def _parse(self, output: str) -> Any:
        """Return the state that a command has printed: as JSON, or for a list also as numbers between white space."""
        try:
            if self._description.model.state_type == list[int] and "[" not in output:
                return [int(word) for word in output.split()]
            return json.loads(output.strip() or "null")
        except ValueError:
            return output


class Application:
    """A loaded description, from which clients can be started. `open_application` makes one."""

    def __init__(self, description: Description, control: socket.socket) -> None:
        self.description = description
        self._control = control
        self._clients: list[Client] = []

    async def client(
        self, name: str, bucket: Bucket, directory: Path, copy_of: Path | None = None, *, is_isolated: bool = False
    ) -> Client:
        """Start a client, which lives until it is killed or the application is closed.

        The client shares the directory `shared` with all clients whose `directory` has the same parent.

        Args:
            name: The client's name, which templates see as `client`.
            directory: The directory for the client's `work`, `home` and `tmp` directories, and for its `LOG_FILE`.
            copy_of: The `directory` of an earlier client, whose files the new client gets copies of.
            is_isolated: Whether the client imports the description's libraries itself, whatever `fork` says.

        Raises:
            HarnessError: A template in the description's `environment` is wrong, or no process can be started.
        """
        directory, declared = Path.cwd() / directory, self.description.declared
        if copy_of:
            shutil.copytree(copy_of, directory, symlinks=True, copy_function=_copy_file, dirs_exist_ok=True)
            (directory / LOG_FILE).unlink(missing_ok=True)
        variables = {
            "bucket": bucket.name,
            "endpoint": bucket.endpoint,
            "ca_file": bucket.ca_file,
            "shared": shared_directory(directory),
            "client": name,
            "folder": self.description.file.parent,
            "options": declared.options,
        }
        environment = bucket.environment() | _make_directories(directory)
        environment |= {key: render(value, variables) for key, value in declared.environment.items()}
        client = await self._fork(variables, fork_server.ISOLATED if is_isolated else b"fork")
        self._clients = [client, *(each for each in self._clients if each.is_alive)]
        await client._request("enter", environment, str(directory / "work"), str(directory / LOG_FILE))
        return client

    async def _fork(self, variables: Variables, message: bytes) -> Client:
        ours, theirs = socket.socketpair()
        with theirs, suppress(ConnectionError):  # the missing pid is reported below
            socket.send_fds(self._control, [message], [theirs.fileno()])
        reader, writer = await asyncio.open_unix_connection(sock=ours, limit=RESPONSE_BYTES_MAX)
        try:
            if pid := await reader.readline():
                return Client(self.description, variables, self._control, int(pid), (reader, writer))
            raise _ProcessEnded("the process that starts the clients has ended")
        except BaseException:
            writer.close()
            raise

    async def _load(self, options: Mapping[str, str], packages: tuple[str, ...], directory: Path) -> None:
        """Replace the empty description with the file's keys and the application's version."""
        file = self.description.file
        client = await self.client("loader", _NO_BUCKET, directory)
        if file.suffix == ".py":
            table = await client._request("describe", Declaration.__struct_fields__, FUNCTIONS, dict(options))
        else:
            table = read_toml(file)
        self.description = parse_description(file, table, options)
        version = await client._request("versions", packages)
        if command := self.description.declared.version_command:
            reply = await (await self.client("loader", _NO_BUCKET, directory))._run(command)
            if reply.outcome != "ok":
                raise HarnessError(f"{file}: `version_command` failed with {_one_line(reply.error)}")
            version = reply.result.strip().partition("\n")[0]
        self.description = replace(self.description, version=version)
        self._kill_clients()

    def _kill_clients(self) -> None:
        for client in self._clients:
            client.kill()


@asynccontextmanager
async def open_application(
    path: Path, options: Mapping[str, str] | None = None, python: str | None = None, notify: Notify = lambda _: None
) -> AsyncIterator[Application]:
    """Load a description, and yield its application. Leaving the context kills all clients.

    Args:
        path: The description, or its folder.
        options: Values for the description's `options`. A key that names a dependency sets that package's version.
        python: The interpreter of the clients. By default uv builds an environment with the description's
            dependencies. A description without any runs in the harness's own environment.
        notify: Receives a line of progress before each slow step.

    Raises:
        HarnessError: The description is missing or malformed, or its dependencies cannot be installed.
    """
    file, options = find_description(path), options or {}
    dependencies = read_dependencies(file, options)
    if dependencies.block and not python:
        notify(f"installing {', '.join(dependencies.packages)}")
        python = await dependencies.install()
        options = {key: value for key, value in options.items() if key not in dependencies.packages}
    notify(f"loading {path}")
    with TemporaryDirectory(prefix="tracegen-app-") as temporary:
        directory = Path(temporary, "loader")
        async with _fork_server(file, python, directory) as control:
            application = Application(Description(file, Declaration(), {}), control)
            try:
                try:
                    async with asyncio.timeout(LOAD_TIMEOUT_S):
                        await application._load(options, dependencies.packages, directory)
                except (_ProcessEnded, TimeoutError) as error:
                    reason = str(error) or f"loading took more than {LOAD_TIMEOUT_S} s"
                    output = _one_line((directory / LOG_FILE).read_text(encoding="utf-8", errors="backslashreplace"))
                    raise HarnessError(f"{file} cannot be loaded: {reason}. Output: {output or 'none'}") from None
                yield application
            finally:
                application._kill_clients()


@asynccontextmanager
async def _fork_server(file: Path, python: str | None, directory: Path) -> AsyncIterator[socket.socket]:
    """Run the fork server, and yield its control socket."""
    # `spawn` would kill the server together with the harness, before the server could kill the clients.
    interpreter, environment = _find_python(python)
    environment |= _NO_BUCKET.environment() | _make_directories(directory)
    control, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs, (directory / LOG_FILE).open("ab") as log:
        command = (interpreter, "-u", fork_server.__file__, file)
        server = await asyncio.create_subprocess_exec(
            *command, stdin=theirs.fileno(), stdout=log, stderr=log, env=environment, start_new_session=True
        )
    try:
        yield control
    finally:
        control.close()
        try:
            await asyncio.wait_for(server.wait(), STOP_TIMEOUT_S)
        except TimeoutError:
            server.kill()
            await server.wait()


def _find_python(python: str | None) -> tuple[Path, dict[str, str]]:
    """Return the clients' interpreter and their inherited variables, whose PATH includes the interpreter's folder."""
    found = shutil.which(python or sys.executable)
    if found is None:
        raise HarnessError(f"--python is {python!r}, which is not a program; name one such as .venv/bin/python")
    interpreter, folders = Path(found).absolute(), [Path(each).absolute() for each in os.get_exec_path()]
    folders.insert(0 if python else len(folders), interpreter.parent)
    inherited = {key: value for key, value in os.environ.items() if INHERITED.fullmatch(key)}
    return interpreter, inherited | {"PATH": os.pathsep.join(map(str, folders))}


def shared_directory(directory: Path) -> Path:
    """Return the directory that a client with this `directory` shares with the other clients of its schedule."""
    return directory.parent / "shared"


def _make_directories(directory: Path) -> dict[str, str]:
    """Create a client's directories, and return the environment variables that name them."""
    paths = {"PWD": directory / "work", "HOME": directory / "home", "TMPDIR": directory / "tmp"}
    paths[SHARED_VARIABLE] = shared_directory(directory)
    for path in paths.values():
        path.mkdir(parents=True, exist_ok=True)
    return {key: str(path) for key, path in paths.items()}


def _copy_file(source: str, destination: str) -> None:
    if Path(source).is_file():  # sockets and named pipes cannot be copied
        shutil.copy2(source, destination)


def _one_line(error: str) -> str:
    """Return an error without colours and line breaks. A long error keeps both ends, as either may have the cause."""
    text, half = " ".join(re.sub(r"\x1b\[[0-9;]*m", "", error).split()), ERROR_CHARACTERS_MAX // 2
    return text if len(text) <= ERROR_CHARACTERS_MAX else f"{text[:half]} … {text[-half:]}"
