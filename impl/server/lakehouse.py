"""Wires the Iceberg catalog and Delta Sharing. Their APIs need an extra, and are imported at their first request."""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial

from prometheus_client import Metric

from impl.access.auth import Verifier
from impl.api.admin.sharing import SharingAdmin
from impl.api.http.exchange import METHODS, Handler, Operation, Request, Response
from impl.api.http.routes import Route
from impl.api.iceberg.api import error_response
from impl.background import BackgroundTask, every
from impl.config.settings import Settings
from impl.errors import NoSuchRoute
from impl.request_scope import DocumentBudget
from impl.services.catalog import maintenance
from impl.services.catalog.errors import NotInstalled
from impl.services.catalog.files import Objects
from impl.services.catalog.warehouse import Catalog
from impl.services.sharing.registry import Registry
from impl.workers.pool import Workers


class Lakehouse:
    """The routes, the section of the admin API and the background task. Both APIs check access themselves."""

    def __init__(
        self, objects: Objects, verifier: Verifier, settings: Settings, workers: Workers, documents: DocumentBudget
    ) -> None:
        assert verifier.directory is not None
        self._verifier = verifier
        catalog = Catalog(objects, verifier.directory, workers, settings.s3.region, settings.native.anonymous)
        self._catalog = catalog
        self._registry = Registry(catalog)
        self.admin = SharingAdmin(self._registry)
        rest = every(catalog.clock, maintenance.EVERY_S)
        task = BackgroundTask("tables", partial(maintenance.look, catalog, documents), rest, waits_first=True)
        self.tasks = (task,) if settings.catalog.enabled else ()
        self.routes = (
            _route("iceberg", "iceberg_other", self._iceberg if settings.catalog.enabled else partial(_off, "catalog")),
            _route(
                "delta-sharing",
                "sharing_other",
                self._sharing if settings.sharing.enabled else partial(_off, "sharing"),
            ),
        )

    def collect(self) -> Iterable[Metric]:
        """The metrics."""
        return self._catalog.metrics.collect()

    async def close(self) -> None:
        """End the background task."""
        for task in self.tasks:
            await task.close()

    def _iceberg(self) -> Handler:
        from impl.api.iceberg.api import IcebergApi

        return IcebergApi(self._catalog, self._verifier).handle

    def _sharing(self) -> Handler:
        from impl.api.sharing.api import SharingApi

        return SharingApi(self._registry).handle


def _off(section: str) -> Handler:
    async def refuse(request: Request) -> Response:
        return error_response(NoSuchRoute(f"this API is switched off on this node ({section}.enabled is false)"))

    return refuse


def _route(start: str, name: str, load: Callable[[], Handler]) -> Route:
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
