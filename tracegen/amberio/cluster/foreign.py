"""Properties and forged labels for the objects that an origin has from the start, and the checks on them.

The cluster must not rewrite an object with such properties, and must not believe such a label. Each of these objects
has user metadata by which the checks recognise it, as no client of a workload writes or copies that.
"""

import random
from collections.abc import Mapping
from typing import Final

META: Final = "x-amz-meta-"
MARK: Final = "foreign"
PROPERTIES: Final = {
    "x-amz-server-side-encryption": "aws:kms",
    "x-amz-server-side-encryption-aws-kms-key-id": "payroll",
    "x-amz-storage-class": "STANDARD_IA",
    "x-vendor-property": "unknown to the cluster",
}
PROTECTED: Final = {**PROPERTIES, META + MARK: "protected", META + "large": "v" * 1950}
FORGED: Final = {
    META + MARK: "forged",
    META + "amberio-acl": "public-read",
    META + "amberio-signature": "0" * 32,
    META + "amberio-expires": "%E2%82%AC",
}


def draw_headers(rng: random.Random, *, has_versions: bool) -> dict[str, str]:
    """Return random headers for an object that is in the origin before the run: none, `FORGED` or `PROTECTED`.

    `FORGED` imitates Amberio's own metadata, and `PROTECTED` has properties that a rewrite would lose. `PROTECTED` is
    never chosen if `has_versions` is true, because the clients' writes of versions would be refused.
    """
    return rng.choice(({}, FORGED, {} if has_versions else PROTECTED))


def is_protected(metadata: Mapping[str, str]) -> bool:
    """Return whether user metadata marks an origin's object that the cluster must not rewrite, or a copy of one."""
    return metadata.get(MARK) == "protected"


def is_rewrite(old: Mapping[str, str], new: Mapping[str, str]) -> bool:
    """Return whether a write replaces an object that the cluster must not rewrite with a copy of that object.

    `old` and `new` are the object's user metadata before and after the write.
    """
    return is_protected(old) and is_protected(new)


def believed(attributes: Mapping[str, str]) -> list[str]:
    """Return the names of the attributes that the cluster has wrongly taken from an object's forged metadata.

    The result is empty unless the attributes belong to an object that was created with the `FORGED` headers.
    """
    return sorted(attributes.keys() & {"x-amz-acl", "expires"}) if attributes.get(META + MARK) == "forged" else []
