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
from impl.access.principal import LookUpLoan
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
from impl.services.recovery.replacement import ReplacementWatch
from impl.services.recovery.sections import CheckpointSection, SectionSources
from impl.services.recovery.write_through import WriteThrough
from impl.services.references import Referrers
from impl.services.rules.bucket import Bucket


class Component:
    """The base class that declares what an optional part of the server adds: settings, commands, routes and jobs.

    Every member has a default that adds nothing, so a subclass overrides only what it needs. A subclass must keep no
    state of a node; such state belongs in the `RunningComponent` that `build` returns. A starting server calls the
    methods from `open_log` to `response_filters` in the order in which they are defined.
    """

    settings_sections: Sequence[type[ComponentSection]] = ()
    """The component's sections of the configuration file."""
    admin_sections: Sequence[type] = ()
    """The classes that declare the component's operations of the admin API."""
    commands: Sequence[tuple[str, str]] = ()
    """The component's commands, as pairs of the words after `amberio` and the location of a `typer.Typer`.

    The location is relative to `impl`, as in ("sharing", "components.lakehouse.sharing_commands:app").
    """

    async def open_log(self, origins: OriginAccess) -> ExternalLog | None:
        """Open and return the external log in which the component stores buckets, or None if none is configured.

        Raises ConfigError if the configuration does not allow the log to be opened.
        """
        return None

    def checkpoint_sections(self, sources: SectionSources) -> Sequence[CheckpointSection]:
        """Return the sections that save the component's registers in the checkpoint, for recovery of a lost site."""
        return ()

    def s3_operations(self, workers: Workers) -> Mapping[str, Handle]:
        """Return the component's handlers of S3 operations, keyed by operation name.

        Each operation must be marked with `by_component` in the table of the S3 API.
        """
        return {}

    def tables(self, buckets: Buckets) -> "TablesIn | None":
        """Return a function that lists a bucket's tables and views, or None if the component keeps no catalog."""
        return None

    def lender(self, settings: Settings, workers: Workers, buckets: Buckets) -> LookUpLoan | None:
        """Return the function that checks the sessions which the component has lent, or None if it lends none."""
        return None

    def build(self, host: "Host") -> "RunningComponent":
        """Create the component's jobs, routes and state for one server, without starting anything.

        Raises ConfigError if the component cannot work with the server's configuration.
        """
        return RunningComponent()

    def response_filters(self, settings: Settings) -> Sequence[ResponseFilter]:
        """Return the functions that every API applies to its responses to GET requests.

        The functions must be picklable, because they are sent to the HTTP worker processes.
        """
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
        referrers: The component's volumes or tables, whose references `amberio durability` follows.
    """

    def __init__(
        self,
        *jobs: Job,
        admin: Sequence[object] = (),
        routes: Sequence[Route] = (),
        public_routes: Sequence[Route] = (),
        referrers: Referrers | None = None,
    ) -> None:
        super().__init__(*jobs)
        self.admin = admin
        self.routes = routes
        self.public_routes = public_routes
        self.referrers = referrers or {}

    async def listen(self, ports: "Ports") -> "Listening | None":
        """Start serving the component's protocols other than HTTP/1. The simulator does not call this method.

        Returns:
            A handle with which the server drains those protocols, or None if the component serves none.

        Raises:
            ConfigError: A protocol cannot be served as configured.
        """
        return None


class TableFiles(NamedTuple):
    """The location of a table or view: the s3:// URLs of its directory and of its current metadata file.

    `description` names the table or view for people, as in "table sales.orders".
    """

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
    write_through: WriteThrough
    replacement: ReplacementWatch
    log: ExternalLog | None
    tables_in: TablesIn


@dataclass(frozen=True)
class Ports:
    """The state and the routes of a server's client ports, as passed to `RunningComponent.listen`.

    A component registers its clean-up on `closing`, which is unwound when the ports close.
    """

    frontend: Frontend
    routes: Sequence[Route]
    is_ready: Callable[[], bool]
    closing: AsyncExitStack


@dataclass(frozen=True)
class Listening:
    """A handle on the protocols that a component serves besides HTTP/1, as returned by `RunningComponent.listen`."""

    drain: Callable[[float], Awaitable[None]]
    """A function that stops accepting clients, and gives their work at most the given number of seconds to finish."""
    http2: Http2Server | None = None
    """A function that takes over the HTTP/2 connections of the client ports, or None if the component has none."""
    calls: Sized = ()
    """The calls that are in progress. A node that is draining waits until they have ended."""
    certificates: Mapping[str, TlsContext] = field(default_factory=dict)
    """The certificates in use, by their keys in the configuration. The node reports when they expire."""
