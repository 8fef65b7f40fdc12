"""The commits that have been released, what each of them lacks, and their code from the history of git."""

import io
import subprocess
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from pathlib import Path
from typing import Final

from checker.tla.user_cache import process_cache
from integration.support.packages import ROOT

FIXTURES: Final = Path(__file__).with_name("fixtures")


class Capability(Enum):
    """Something that a recording uses, and that not every commit has."""

    ADMIN_API = auto()
    """The admin API, with quotas, and access control for the native API."""
    IAM = auto()
    ENCRYPTION = auto()
    OBJECT_LOCK = auto()
    GRANTS = auto()
    """ACLs that name other accounts, ownership controls, and public access blocks."""
    BUCKET_RULES = auto()
    """The settings for lifecycle, website, logging, notifications and replication."""
    SMALL_PARTS = auto()
    """The setting `s3.part_bytes_min`."""
    FILES_ENGINE = auto()
    ERASURE_CODING = auto()
    VOLUMES = auto()
    TABLES = auto()
    """Iceberg tables, and shares of them."""
    LOG_TIER = auto()
    ATTACHED_ORIGINS = auto()
    """A bucket's own origin, exclusive or shared, and the cache with the setting `archive.evict`."""
    CHECKPOINTS = auto()
    STABLE_INTERFACES = auto()
    """The listings of `names.py`."""
    ORDERED_SHIPPING = auto()
    """Write-back that keeps replaced heads, and records at an orderly stop that it leaves no late request."""


_BEFORE_ORDER: Final = {Capability.ORDERED_SHIPPING}
_BEFORE_INTERFACES: Final = {Capability.STABLE_INTERFACES, *_BEFORE_ORDER}
LACKS: Final[Mapping[str, set[Capability]]] = {
    "2d04ddb2": set(Capability),
    "49f4e993": {Capability.ATTACHED_ORIGINS, Capability.CHECKPOINTS, *_BEFORE_INTERFACES},
    "5e121704": _BEFORE_INTERFACES,
    **dict.fromkeys(("6a8c72c2", "66f85f9b", "2ea47b6b", "72ba0d8c", "aada88d1"), _BEFORE_ORDER),
}
"""What each commit lacks. Any other commit has every capability, and its recording fails if it refuses a request."""
REQUIRED: Final = ("2d04ddb2", "49f4e993", "5e121704", "6a8c72c2", "66f85f9b", "2ea47b6b")
"""The releases before 1.1.0, oldest first. Their version numbers do not tell them apart."""


@dataclass(frozen=True)
class Commit:
    """A commit of this project, which is named by the first eight digits of its hash."""

    name: str

    @classmethod
    def of(cls, revision: str) -> "Commit":
        """Return the commit that a git revision names. Raises CalledProcessError if there is none."""
        return cls(git("rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}").decode()[:8])

    @property
    def folder(self) -> Path:
        return FIXTURES / self.name

    def has(self, capability: Capability) -> bool:
        return capability not in LACKS.get(self.name, ())

    def tree(self) -> Path:
        """Return a directory with the commit's files, which lasts as long as this process."""
        return _tree(self.name)


def recorded() -> list[Commit]:
    """Return the commits that must have fixtures, and all others that do."""
    others = {folder.name for folder in FIXTURES.glob("[0-9a-f]" * 8)} - {*REQUIRED}
    return [Commit(name) for name in (*REQUIRED, *sorted(others))]


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", "-C", ROOT, *arguments], check=True, stdout=subprocess.PIPE).stdout


@cache
def _tree(commit: str) -> Path:
    directory = process_cache() / commit
    with tarfile.open(fileobj=io.BytesIO(git("archive", commit))) as archive:
        archive.extractall(directory, filter="tar")
    for name in ("spec", "examples"):  # or the commit would find those of the checkout
        (directory / f"amberio_{name}").symlink_to(name)
    return directory
