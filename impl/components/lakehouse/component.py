"""Plugs the Iceberg catalog and Delta Sharing into a server. Each API is imported at its first request."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from prometheus_client import Metric

from impl.access.principal import LookUpLoan
from impl.api.http.exchange import METHODS, Handler, Operation, Request, Response
from impl.api.http.routes import Route
from impl.base.background import BackgroundTask, JobGroup, every
from impl.base.errors import NoSuchRoute
from impl.components.interface import Component, Host, RunningComponent, TableFiles, TablesIn
from impl.components.lakehouse.admin import SharingAdmin
from impl.components.lakehouse.catalog import loans, maintenance
from impl.components.lakehouse.catalog.entries import CatalogEntry, dotted
from impl.components.lakehouse.catalog.errors import NotInstalled
from impl.components.lakehouse.catalog.store import TransactionalStore, has_intent
from impl.components.lakehouse.catalog.warehouse import Catalog, members_of
from impl.components.lakehouse.checkpoint import TablesCut
from impl.components.lakehouse.iceberg.errors import error_response
from impl.components.lakehouse.references import TableReferences
from impl.components.lakehouse.settings import CatalogSettings, SharingSettings
from impl.components.lakehouse.sharing.registry import Registry
from impl.config.settings import Settings
from impl.job_processes.pool import Workers
from impl.services.buckets.service import Buckets
from impl.services.buckets.transfers import TransferStatus
from impl.services.recovery.layout import TABLES_START
from impl.services.recovery.sections import CheckpointSection, SectionSources
from impl.services.rules.bucket import Bucket


class LakehouseComponent(Component):
    """The component that provides the Iceberg catalog and Delta Sharing."""

    settings_sections = (CatalogSettings, SharingSettings)
    admin_sections = (SharingAdmin,)
    commands = (
        ("catalog", "components.lakehouse.catalog_commands:app"),
        ("sharing", "components.lakehouse.sharing_commands:app"),
    )

    def checkpoint_sections(self, sources: SectionSources) -> Sequence[CheckpointSection]:
        node, origins, context = sources.node, sources.origins, sources.origins.context
        store = TransactionalStore(CatalogEntry, node, context.clock, context.random)
        transfers = TransferStatus(node, origins.resolver)
        cut = partial(TablesCut, node, origins.resolver, origins.backlogs, transfers, store.resolve, context.clock)
        return [CheckpointSection(TABLES_START, cut, has_intent)]

    def tables(self, buckets: Buckets) -> TablesIn:
        return partial(_tables_in, TransactionalStore(CatalogEntry, buckets.node, buckets.clock, buckets.random))

    def lender(self, settings: Settings, workers: Workers, buckets: Buckets) -> LookUpLoan:
        return partial(loans.look_up, Catalog(buckets, workers, settings.native.anonymous))

    def build(self, host: Host) -> RunningComponent:
        return RunningLakehouse(host)


class RunningLakehouse(RunningComponent):
    """The catalog and the shares at one node, with the job that maintains tables."""

    def __init__(self, host: Host) -> None:
        self._settings = settings = host.settings
        self._verifier = host.verifier
        self.catalog = Catalog(host.buckets, host.workers, settings.native.anonymous, host.write_through.of_tables)
        self.shares = Registry(self.catalog)
        run_pass = partial(maintenance.run_pass, self.catalog, host.documents)
        maintaining = BackgroundTask("tables", run_pass, every(host.clock, maintenance.EVERY_S), waits_first=True)
        super().__init__(
            JobGroup(maintaining, is_enabled=settings.of(CatalogSettings).enabled),
            admin=[SharingAdmin(self.shares)],
            referrers={"tables": TableReferences(self.catalog, self.shares, host.documents).referrers},
            routes=[
                _lazy_route("iceberg", "iceberg_other", self._iceberg),
                _lazy_route("delta-sharing", "sharing_other", self._sharing),
            ],
        )

    def collect(self) -> Iterator[Metric]:
        yield from self.catalog.metrics.collect()

    def _iceberg(self) -> Handler:
        if not self._settings.of(CatalogSettings).enabled:
            return _disabled("catalog")
        from impl.components.lakehouse.iceberg.api import IcebergApi

        return IcebergApi(self.catalog, self._verifier).handle

    def _sharing(self) -> Handler:
        if not self._settings.of(SharingSettings).enabled:
            return _disabled("sharing")
        from impl.components.lakehouse.delta_sharing.api import SharingApi

        return SharingApi(self.shares).handle


async def _tables_in(store: TransactionalStore[CatalogEntry], bucket: Bucket) -> list[TableFiles]:
    return [
        TableFiles(f"{summary['kind']} {dotted(name)}", summary["location"], summary["metadata"])
        async for name, summary in members_of(store, bucket)
    ]


def _disabled(section: str) -> Handler:
    async def refuse(request: Request) -> Response:
        return error_response(NoSuchRoute(f"this API is switched off on this node ({section}.enabled is false)"))

    return refuse


def _lazy_route(start: str, name: str, load: Callable[[], Handler]) -> Route:
    """Return the route of the API under /`start`/v1/, whose handler `load` imports at the first request.

    If the API's optional packages are missing, the route responds with NotInstalled.
    """
    loaded: Handler | None = None
    loading = asyncio.Lock()

    async def handle(request: Request) -> Response:
        nonlocal loaded
        async with loading:
            try:
                if loaded is None:
                    loaded = await asyncio.to_thread(load)
            except ImportError as error:
                return error_response(NotInstalled(f"{error} on this server: pip install 'amberio[iceberg]'"))
        return await loaded(request)

    return Route(f"(?:/_)?/{start}/v1/.*", dict.fromkeys(METHODS, Operation(name, handle)))


COMPONENT: Final = LakehouseComponent()
