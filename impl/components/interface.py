"""How a component plugs into the server. See "Components" in docs/internals/architecture.md.

Each folder has a module `component`, whose constant COMPONENT is a `Component`. That object declares what the component
adds, and keeps no state of a node. Its method `build` returns the `RunningComponent` for one server. Every member of
both classes has a default that adds nothing, so a component overrides only what it needs.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence, Sized
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import NamedTuple

from impl.access.auth.verifier import Verifier
from impl.api.admin.examination import Finding
from impl.api.admin.middleware import ResponseFilter
from impl.api.admin.relay import Relay
from impl.api.http.connection import Http2Server
from impl.api.http.frontend import Frontend
from impl.api.http.routes import Route
from impl.api.s3.call import Handle
from impl.base.background import Job, JobGroup
from impl.base.environment import Clock, Disk, Random
from impl.base.request_scope import DocumentBudget
from impl.config.settings import ComponentSection, Settings
from impl.config.tls import TlsContext
from impl.job_processes.pool import Workers
from impl.node.node import Node
from impl.origin.access import OriginAccess
from impl.services.buckets.service import Buckets
from impl.services.encryption.rotation import Rotation
from impl.services.external_log import ExternalLog
from impl.services.recovery.extents import Extents
from impl.services.recovery.sections import CheckpointSection, SectionSources
from impl.services.rules.bucket import Bucket


class Component:
    """The declaration of a component. A starting server calls the methods up to `response_filters` in their order."""

    settings_sections: Sequence[type[ComponentSection]] = ()
    """The component's sections of the configuration file."""
    admin_sections: Sequence[type] = ()
    """The classes that declare the component's operations of the admin API."""
    commands: Sequence[tuple[str, str]] = ()
    """The words of each command after `amberio`, and its `typer.Typer` as "module:attribute" below `impl`."""

    async def open_log(self, origins: OriginAccess) -> ExternalLog | None:
        """Open the log that stores some buckets, if the component has one configured. Raises ConfigError."""
        return None

    def checkpoint_sections(self, sources: SectionSources) -> Sequence[CheckpointSection]:
        """Return the means to save the component's registers in the checkpoint."""
        return ()

    def s3_operations(self, workers: Workers) -> Mapping[str, Handle]:
        """Return handlers for operations that the table of the S3 API marks with `by_component`, by their names."""
        return {}

    def tables(self, buckets: Buckets) -> "TablesIn | None":
        """Return a function that lists the tables of a bucket, if the component keeps the catalogs."""
        return None

    def build(self, host: "Host") -> "RunningComponent":
        """Return the component's part of one server, without starting anything. Raises ConfigError."""
        return RunningComponent()

    def response_filters(self, settings: Settings) -> Sequence[ResponseFilter]:
        """Return the functions that every API applies to its responses to GET. They are pickled for HTTP workers."""
        return ()

    def doctor_checks(self, settings: Settings) -> Iterable[Awaitable[Sequence[Finding]]]:
        """Return the component's checks for `amberio doctor`. They must work while the node is stopped."""
        return ()

    def greeting(self, settings: Settings, url: str) -> Sequence[str]:
        """Return the lines that `amberio quickstart` prints about the component, for a node at `url`."""
        return ()


class RunningComponent(JobGroup):
    """A component's part of one server.

    Args:
        jobs: The background work and its metrics. At a recovered site, jobs start only when the recovery has ended.
        admin: One object for each class in `Component.admin_sections`.
        routes: HTTP routes that check access themselves. The server adds the audit log and rate limits.
        public_routes: HTTP routes that anybody may use. They are served as they are, even during a recovery.
    """

    def __init__(
        self,
        *jobs: Job,
        admin: Sequence[object] = (),
        routes: Sequence[Route] = (),
        public_routes: Sequence[Route] = (),
    ) -> None:
        super().__init__(*jobs)
        self.admin = admin
        self.routes = routes
        self.public_routes = public_routes

    async def listen(self, ports: "Ports") -> "Listening | None":
        """Begin to serve protocols other than HTTP/1. The simulator does not call this. Raises ConfigError."""
        return None


class TableFiles(NamedTuple):
    """A table or view, described as in "table sales.orders", with the s3:// URLs of its folder and its metadata."""

    description: str
    location: str
    metadata: str


TablesIn = Callable[[Bucket], Awaitable[list[TableFiles]]]


@dataclass(frozen=True, kw_only=True)
class Host:
    """The parts of a server that a component may use."""

    settings: Settings
    clock: Clock
    random: Random
    disk: Disk
    node: Node
    buckets: Buckets
    verifier: Verifier
    rotation: Rotation
    documents: DocumentBudget
    workers: Workers
    relay: Relay
    extents: Extents
    log: ExternalLog | None
    tables_in: TablesIn


@dataclass(frozen=True)
class Ports:
    """The state and the routes of a server's ports for clients. `closing` is unwound when those ports close."""

    frontend: Frontend
    routes: Sequence[Route]
    is_ready: Callable[[], bool]
    closing: AsyncExitStack


@dataclass(frozen=True)
class Listening:
    """The protocols that a component has begun to serve."""

    drain: Callable[[float], Awaitable[None]]
    """Stops accepting clients, and lets their work finish for at most the given number of seconds."""
    http2: Http2Server | None = None
    """Takes over the HTTP/2 connections that arrive at the ports for clients."""
    calls: Sized = ()
    """The calls that are in progress. A node that is draining waits until they have ended."""
    certificates: Mapping[str, TlsContext] = field(default_factory=dict)
    """The certificates in use, by their keys in the configuration. The node reports when they expire."""
