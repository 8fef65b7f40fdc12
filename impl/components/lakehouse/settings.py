"""The sections `catalog` and `sharing` of the configuration."""

from typing import ClassVar

from impl.config.settings import ComponentSection


class CatalogSettings(ComponentSection, frozen=True):
    """The Iceberg catalog (docs/use/tables.md)."""

    KEY: ClassVar[str] = "catalog"
    IS_FOR_CLIENTS: ClassVar[bool] = True

    enabled: bool = True
    """Serve the Iceberg REST catalog, and run the scheduled maintenance of its tables."""


class SharingSettings(ComponentSection, frozen=True):
    """Delta Sharing (docs/use/tables.md#delta-sharing)."""

    KEY: ClassVar[str] = "sharing"
    IS_FOR_CLIENTS: ClassVar[bool] = True

    enabled: bool = True
    """Serve the Delta Sharing API, through which recipients read shared tables."""
