"""The tables that say which of the cluster's own registers are saved in a checkpoint.

Every prefix of system paths must have a row in one of the two tables.
"""

from typing import Final

from impl.base.model import (
    BUCKETS_START,
    CATALOGS_START,
    CONTROL_START,
    JOURNALS_START,
    KEPT_START,
    LOGS_START,
    QUOTAS_START,
    SHARES_START,
    STAGED_START,
    SYSTEM_START,
    TRANSACTIONS_START,
    UPLOAD_PARTS_START,
    UPLOADS_START,
    VOLUME_CATALOG,
    VOLUMES_START,
)
from impl.origin.exclusive.site import SITE_PATH
from impl.services.recovery.layout import SETTINGS, TABLES_START, VOLUMES
from impl.services.recovery.markers import UNMARKED_START
from impl.services.recovery.record import RECORD, WAREHOUSES_START

SAVED: Final = {
    BUCKETS_START: SETTINGS,
    SHARES_START: SETTINGS,
    LOGS_START: SETTINGS,
    CONTROL_START: SETTINGS,
    CATALOGS_START: TABLES_START,
    VOLUME_CATALOG: VOLUMES,
    VOLUMES_START: VOLUMES,
}
"""The checkpoint section in which each path prefix is saved.

The longest matching prefix in this table and `NOT_SAVED` decides. The order matters: a register comes before the
registers to which it refers.
"""
NOT_SAVED: Final = {
    UPLOADS_START: "clients begin unfinished uploads again",
    UPLOAD_PARTS_START: "the same",
    STAGED_START: "the same",
    QUOTAS_START: "the buckets are measured again",
    KEPT_START: "they are writes that were not shipped",
    TRANSACTIONS_START: "a catalog is saved between transactions",
    RECORD: "it describes the checkpoint",
    WAREHOUSES_START: "the same",
    UNMARKED_START: "only the owner of an origin may write its marker",
    SITE_PATH: "a recovered site has another identity",
    CONTROL_START + "index-replicas": "it names nodes",
    SYSTEM_START + "membership": "the same",
    SYSTEM_START + "n/": "versions are shipped like objects",
    SYSTEM_START + "x/": "the log ships its own parts",
    SYSTEM_START + "o/": "pending deliveries refer to the generations of the lost site",
    SYSTEM_START + "l/": "the job begins again",
    SYSTEM_START + "transfers/": "the same",
    SYSTEM_START + "discovered/": "the same",
    SYSTEM_START + "imported/": "the same",
    SYSTEM_START + "needs-origin/": "a recovered site always needs its origin",
    SYSTEM_START + "opaque-entries/": "a recovered site looks up all that its predecessor has shipped",
    SYSTEM_START + "index-settings": "a recovered site begins with an empty index",
    SYSTEM_START + "import-keys": "the canary is saved",
}
"""The path prefixes that are left out of the checkpoint, each with the reason."""


def section_of(path: str) -> str | None:
    """Return the name of the checkpoint section that saves a register, or None if the register is not saved."""
    prefix = max((prefix for prefix in (*SAVED, *NOT_SAVED) if path.startswith(prefix)), key=len, default="")
    if prefix == CATALOGS_START:
        return TABLES_START + path.removeprefix(prefix).partition("/")[0]
    return SAVED.get(prefix)


def prefixes_of(section: str) -> list[str]:
    """Return the prefixes of the registers whose changes make a section out of date."""
    if section == SETTINGS:
        return [prefix for prefix, name in SAVED.items() if name == SETTINGS]
    return (
        [VOLUME_CATALOG, JOURNALS_START]
        if section == VOLUMES
        else [f"{CATALOGS_START}{section.removeprefix(TABLES_START)}/"]
    )
