"""The sections that decide how a node stores data: its engine, erasure coding, and encryption."""

import re
from pathlib import Path
from typing import Annotated, Final, Literal, Self

from msgspec.structs import replace

from impl.base.model import SYSTEM_START, Code, object_of
from impl.config.schema import GIB, MIB, Agreed, Derived, Key, Match, Positive, Range, Seconds, Section
from impl.config.secret_values import SECRET_CHARS_MIN
from impl.config.source import HIDDEN, Source
from impl.protocol.striping import WIDTH_MAX, tolerance

RS_BACKEND: Final = "isa_l_cauchy"
"""MDS for any k and m."""
LRC_BACKEND: Final = "isa_l_vandermonde"
"""Its first parity is the XOR of the data."""
DEFAULT_KEY: Final = "default"
"""The name of the master key that is used unless a client names another."""
KEY_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,127}")

EngineName = Literal["sqlite", "memory", "files"]
CodingLibrary = Literal["isa_l_cauchy", "isa_l_vandermonde", "liberasurecode", "zfec"]


class StorageSettings(Section, frozen=True):
    """The storage engine (docs/internals/engines.md)."""

    engine: Annotated[EngineName, Key(alias="/storage_backend")] = "sqlite"
    """What stores metadata and small bodies. Nodes may differ."""
    memory_bytes_max: Annotated[int, Range(16 * MIB, 2**50)] = GIB
    """The capacity of the engine `memory`, bodies included. Beyond it, the disk counts as full."""
    path: Annotated[Path | None, Key(alias="/storage_root")] = None
    """A node without `disks` keeps its data in the directory `NODE_ID` below this one."""
    data_blocks: Annotated[int, Range(2, 19), Key("erasure.data_blocks", "/erasure_data_blocks")] = 4
    """Another way to give `bodies.rs.k`."""
    parity_blocks: Annotated[int, Range(1, 18), Key("erasure.parity_blocks", "/erasure_parity_blocks")] = 2
    """Another way to give `bodies.rs.m`."""
    is_coded: Annotated[bool, Key("/enable_erasure_coding")] = False
    """Use `erasure_data_blocks` and `erasure_parity_blocks` as `bodies.rs`. `storage.erasure` implies it."""


class ReedSolomon(Section, frozen=True):
    """A Reed-Solomon code."""

    k: Annotated[int, Range(2, 19)] = 4
    """Data shards of a Reed-Solomon code."""
    m: Annotated[int, Range(1, 18)] = 2
    """Its parity shards. This many shards may be lost."""


class LocallyRepairable(Section, frozen=True):
    """A locally repairable code."""

    k: Annotated[int, Range(2, 18)] = 6
    """Instead of `rs`: data shards of a locally repairable code."""
    local: Annotated[int, Range(1, 9)] = 2
    """The groups that they form, each with one parity."""
    m: Annotated[int, Range(1, 17), Key("global")] = 2
    """Its parities over all data. One shard more than this may be lost."""


class _CodeChoice(Section, frozen=True, kw_only=True):
    replication: Annotated[int | None, Range(1, WIDTH_MAX)] = None
    """Instead of `rs`: this many copies, whatever the cluster's factor."""
    rs: ReedSolomon | None = None
    lrc: LocallyRepairable | None = None
    backend: Annotated[CodingLibrary | None, Derived(f"`{RS_BACKEND}`; for `lrc`, `{LRC_BACKEND}`")] = None
    """The library that computes parities."""

    @property
    def code(self) -> Code | None:
        """The chosen code. None means a copy on each replica of the slot."""
        if self.replication:
            return Code(1, 0, self.replication - 1, "")
        if self.rs:
            return Code(self.rs.k, 0, self.rs.m, self.backend or RS_BACKEND)
        return Code(self.lrc.k, self.lrc.local, self.lrc.m, self.backend or LRC_BACKEND) if self.lrc else None

    def validated(self, source: Source) -> Self:
        given = [form for form in ("replication", "rs", "lrc") if source.has(form)]
        if len(given) > 1:
            source.error(given[1], "given", f"but so is {given[0]}; use one of them")
        return self


class CodeRule(_CodeChoice, frozen=True):
    """The code of the paths with a prefix."""

    prefix: str
    """The paths of this rule, such as `photos/`. The longest prefix wins. A rule without a code replicates."""


class BodySettings(_CodeChoice, frozen=True):
    """Erasure coding of bodies above 64 KiB (docs/operate/erasure-coding.md)."""

    overrides: Annotated[tuple[CodeRule, ...], Key("rules")] = ()
    repair_bytes_per_s: Positive = 64 * MIB
    """How fast each node reads for repair and conversion."""

    @property
    def codes(self) -> dict[str, Code | None]:
        """The code for each prefix. Empty if the section chooses none."""
        return ({"": self.code} if self.code else {}) | {rule.prefix: rule.code for rule in self.overrides}

    def code_of(self, path: str) -> Code | None:
        """The code of the rule with the longest prefix. Paths that are not objects are always replicated."""
        path = object_of(path)
        if path.startswith(SYSTEM_START):
            return None
        matching = [rule for rule in self.overrides if path.startswith(rule.prefix)]
        return max(matching, key=lambda rule: len(rule.prefix)).code if matching else self.code

    def validated(self, source: Source) -> Self:
        prefixes = [rule.prefix for rule in self.overrides]
        for index, prefix in enumerate(prefixes):
            if prefix in prefixes[:index] or prefix.startswith(SYSTEM_START):
                remedy = "give each rule its own, starting with the bucket, such as photos/"
                source.error(f"rules[{index}].prefix", prefix, remedy)
        return super().validated(source)

    def check_cluster(self, source: Source, nodes: int, disks: int = 1) -> None:
        """Check that each code fits a cluster of this size, or its only node's disks.

        `impl.bodies.codec.check_codes` tests the libraries.
        """
        for prefix, code in self.codes.items():
            if code and (remedy := _misfit(code, nodes, disks)):
                source.reject(f"{code} for {prefix or 'all paths'}", remedy)


class KeySettings(Section, frozen=True, kw_only=True):
    """One version of a master key."""

    name: Annotated[str, Match(KEY_NAME.pattern, "use 1 to 128 letters, digits, '-' or '_'")] = DEFAULT_KEY
    """The name of a master key. Of those with the same name, the first encrypts and all decrypt."""
    # no stricter than for the cluster's secret, since a former one must stay listed here while it is needed
    secret: Annotated[str, Match(".{8,}", "it is too short; use the output of `openssl rand -base64 32`")]
    """32 random bytes as text, ideally as `${NAME}`. `auth.cluster_secret` is the last `default` key."""


class VaultSettings(Section, frozen=True):
    """A Transit engine of Vault."""

    address: Annotated[str, Match("https?://.*", "use a URL, such as https://vault.example.org:8200")]
    """The URL of Vault, which has the SSE-KMS keys that are not in `keys`."""
    token: str = ""
    """A token for it, ideally as `${NAME}`."""
    token_file: Path | None = None
    """Instead of `token`: a file with the token, such as Vault Agent's sink. It is read for each request."""
    mount: str = "transit"
    """The path of the Transit engine."""
    namespace: str = ""
    """Its namespace, if Vault has any."""
    ca_file: Path | None = None
    """PEM: the authority that signs Vault's certificate."""
    timeout_s: Seconds = 5.0
    """The timeout of a request to Vault."""

    def validated(self, source: Source) -> Self:
        if bool(self.token) == bool(self.token_file):
            source.error("token", HIDDEN if self.token else "missing", "give either token or token_file")
        return replace(self, address=self.address.rstrip("/"), mount=self.mount.strip("/"))


class EncryptionSettings(Section, frozen=True):
    """Master keys (docs/operate/encryption.md)."""

    keys: tuple[KeySettings, ...] = ()
    vault: VaultSettings | None = None
    rotation_grace_s: Annotated[Seconds, Agreed(float)] = 60.0
    """How long a rotation waits for writes in progress, on any node, that have sealed a secret with the old key."""

    def validated(self, source: Source) -> Self:
        """Refuse a short key that would encrypt. An older version may be short, so that a rotation can replace it."""
        names = [key.name for key in self.keys]
        for index, key in enumerate(self.keys):
            if key.name not in names[:index] and len(key.secret) < SECRET_CHARS_MIN:
                remedy = "use the output of `openssl rand -base64 32`; if this key is in use, keep it after the new one"
                source.error(f"keys[{index}].secret", HIDDEN, f"it is too short; {remedy}")
        return self


def _misfit(code: Code, nodes: int, disks: int) -> str:
    """Why a cluster of this many nodes cannot use a code, and what to do; "" if it can."""
    if code.width > WIDTH_MAX:
        return f"that is {code.width} shards; use {WIDTH_MAX} at most"
    if code.local and code.k % code.local:
        return "the groups must be equal; make k a multiple of local"
    least = code.width if code.k == 1 else -(-code.width // tolerance(code))
    if nodes == 1 and disks < least:
        return (
            f"it needs {least} nodes, or a single one with {least} disks, and is best with {code.width}; "
            f"the file lists one with {disks}: list added disks too, or use fewer shards"
        )
    if 1 < nodes < least:
        remedy = "list added nodes too, or use fewer shards"
        return f"it needs {least} nodes, and is best with {code.width}; the file lists {nodes}: {remedy}"
    return ""
