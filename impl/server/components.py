"""The list of the server's optional components, and their combined settings, endpoints and handlers.

No other module of the server imports a component. A component whose folder is absent is left out, and a configuration
that mentions it is refused.
"""

from collections.abc import Sequence
from functools import partial
from importlib import import_module
from typing import Final, cast

import msgspec

from impl.access.principal import LookUpLoan
from impl.api.admin.api import SECTIONS
from impl.api.admin.endpoints import endpoints_of
from impl.api.s3.call import Handle
from impl.base.errors import Conflict
from impl.base.model import CATALOGS_START
from impl.components.interface import Component, TableFiles, TablesIn
from impl.config.settings import Settings
from impl.config.source import Source
from impl.job_processes.pool import Workers
from impl.origin.access import OriginAccess
from impl.services.buckets.service import Buckets
from impl.services.external_log import ExternalLog
from impl.services.rules.bucket import Bucket

FOLDERS: Final = {
    "volumes": ("volumes", "nbd_bind_addr", "iscsi_bind_addr", "nvme_bind_addr"),
    "lakehouse": ("catalog", "sharing"),
    "logtier": ("log", "log_backend"),
    "select": (),
    "grpc": ("grpc", "grpc_bind_addr"),
    "console": ("console",),
}
"""The configuration keys, top-level or per node, that require each component, by its folder in impl/components."""


def _import(folder: str) -> Component | None:
    """Return the component in a folder, or None if the folder is absent. Any other failure is a bug, and is raised."""
    package = f"impl.components.{folder}"
    try:
        component: Component = import_module(f"{package}.component").COMPONENT
    except ImportError as error:
        if error.name not in (package, f"{package}.component"):
            raise
        return None
    return component


_IMPORTED: Final = {folder: _import(folder) for folder in FOLDERS}
COMPONENTS: Final = tuple(filter(None, _IMPORTED.values()))
MISSING: Final = tuple(folder for folder, component in _IMPORTED.items() if component is None)

ADMIN_SECTIONS: Final = (*SECTIONS, *(kind for component in COMPONENTS for kind in component.admin_sections))
ADMIN_ENDPOINTS: Final = tuple(each for kind in ADMIN_SECTIONS for each in endpoints_of(kind))

SETTINGS_SECTIONS: Final = tuple(kind for component in COMPONENTS for kind in component.settings_sections)
_FIELDS: Final = [(kind.KEY, kind, kind()) for kind in SETTINGS_SECTIONS]
ServerSettings: Final = cast(
    type[Settings], msgspec.defstruct("ServerSettings", _FIELDS, bases=(Settings,), module=__name__, frozen=True)
)
"""A subclass of `Settings` with a field for each section that a component adds. Read these with `Settings.of`."""


def refuse_missing_components(root: Source) -> None:
    """Record an error in `root` for each configuration key that requires a component which is not installed."""
    if not MISSING:
        return
    nodes = root.at("initial_cluster.nodes")
    for source in (root, *(nodes.items(indexed=True) if isinstance(nodes.value, list) else ())):
        for folder in MISSING:
            for key in FOLDERS[folder]:
                if key in source.mapping() and source.has(key):
                    source.error(key, "set", f"but the component {folder} is not installed; install it, or remove this")


async def open_log(components: Sequence[Component], origins: OriginAccess) -> ExternalLog | None:
    """Open the log tier's external log, or return None if no component has one configured.

    Raises:
        ConfigError: The log cannot be used as it is configured.
    """
    for component in components:
        if log := await component.open_log(origins):
            return log
    return None


def s3_operations(components: Sequence[Component], workers: Workers) -> dict[str, Handle]:
    """Return the handlers that components supply to the S3 API, by the name of their operation."""
    return {name: handle for each in components for name, handle in each.s3_operations(workers).items()}


def lender(
    components: Sequence[Component], settings: Settings, workers: Workers, buckets: Buckets
) -> LookUpLoan | None:
    """Return the function that checks each use of a lent session, or None if no installed component lends any."""
    return next(filter(None, (each.lender(settings, workers, buckets) for each in components)), None)


def tables(components: Sequence[Component], buckets: Buckets) -> TablesIn:
    """Return a function that lists the lakehouse tables of a bucket.

    The function raises Conflict if the bucket has a catalog that no installed component can read.
    """
    return next(filter(None, (each.tables(buckets) for each in components)), partial(_require_no_catalog, buckets))


async def _require_no_catalog(buckets: Buckets, bucket: Bucket) -> list[TableFiles]:
    if (await buckets.node.list(f"{CATALOGS_START}{bucket.name}/", 1, None, False)).items:
        raise Conflict(f"{bucket.name} may have tables, but the component lakehouse is not installed; install it")
    return []
