"""The sections `catalog` and `sharing` of the configuration."""

from typing import ClassVar

from impl.config.settings import ComponentSection


class CatalogSettings(ComponentSection, frozen=True):
    """The Iceberg catalog (docs/use/iceberg.md)."""

    KEY: ClassVar[str] = "catalog"
    IS_FOR_CLIENTS: ClassVar[bool] = True

    enabled: bool = True
    """Serve the catalog, and maintain its tables."""


class SharingSettings(ComponentSection, frozen=True):
    """Delta Sharing (docs/use/delta-sharing.md)."""

    KEY: ClassVar[str] = "sharing"
    IS_FOR_CLIENTS: ClassVar[bool] = True

    enabled: bool = True
    """Serve shares to recipients."""
