"""The interface of a registry, which keeps one small record, the cluster's configuration: the first one written wins.

Blocking, as it is used only while a node starts. `embedded.py` defines the record, `agreement.py` uses the registry.
"""

from typing import Protocol


class Registry(Protocol):
    """Stores one record. `name` identifies the registry for operators, and where it is; it contains no secrets."""

    @property
    def name(self) -> str: ...

    def create(self, record: bytes) -> tuple[bytes, bool]:
        """Store `record` unless there is one already; returns the stored record, and whether this call created it.

        Of any number of concurrent callers exactly one gets True, and all get the same record. It is as durable as the
        registry is. Raises RegistryUnavailable, ConfigError.
        """
