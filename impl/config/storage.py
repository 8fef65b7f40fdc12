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
"""The default library for Reed-Solomon codes. Its codes are MDS for all k and m: any k shards restore the data."""
LRC_BACKEND: Final = "isa_l_vandermonde"
"""The default library for locally repairable codes. Its first parity is the XOR of the data shards."""
DEFAULT_KEY: Final = "default"
"""The name of the master key that is used unless a client names another."""
KEY_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,127}")

EngineName = Literal["sqlite", "memory", "files"]
CodingLibrary = Literal["isa_l_cauchy", "isa_l_vandermonde", "liberasurecode", "zfec"]


class StorageSettings(Section, frozen=True):
    """The storage engine of a node (docs/internals/storage.md), and the default location of its data."""

    engine: Annotated[EngineName, Key(alias="/storage_backend")] = "sqlite"
    """The engine that stores metadata and small bodies.

    Nodes may use different engines. With `memory`, a node loses its data when it stops.
    """
    memory_bytes_max: Annotated[int, Range(16 * MIB, 2**50)] = GIB
    """The capacity of the `memory` engine, including bodies. At this limit, the node acts as if its disk were full."""
    path: Annotated[Path | None, Key(alias="/storage_root")] = None
    """The parent directory for the data of nodes that list no `disks`. Each uses a subdirectory named by its id."""
    data_blocks: Annotated[int, Range(2, 19), Key("erasure.data_blocks", "/erasure_data_blocks")] = 4
    """The number of Reed-Solomon data shards. This is an alternative to setting `bodies.rs.k`."""
    parity_blocks: Annotated[int, Range(1, 18), Key("erasure.parity_blocks", "/erasure_parity_blocks")] = 2
    """The number of Reed-Solomon parity shards. This is an alternative to setting `bodies.rs.m`."""
    is_coded: Annotated[bool, Key("/enable_erasure_coding")] = False
    """Whether to erasure-code large bodies with `erasure_data_blocks` and `erasure_parity_blocks`.

    This is an alternative to `bodies.rs`, and is implied if `storage.erasure` is present.
    """


class ReedSolomon(Section, frozen=True):
    """The numbers of data and parity shards of a Reed-Solomon erasure code."""

    k: Annotated[int, Range(2, 19)] = 4
    """The number of data shards into which a Reed-Solomon code splits each part of a body."""
    m: Annotated[int, Range(1, 18)] = 2
    """The number of Reed-Solomon parity shards, which is also the number of shards that can be lost safely."""


class LocallyRepairable(Section, frozen=True):
    """The parameters of a locally repairable erasure code, which can rebuild a lost data shard from its own group."""

    k: Annotated[int, Range(2, 18)] = 6
    """The number of data shards of a locally repairable code. `lrc` is an alternative to `rs` and `replication`."""
    local: Annotated[int, Range(1, 9)] = 2
    """The number of equal groups of data shards, each with one local parity shard. It must divide `k`."""
    m: Annotated[int, Range(1, 17), Key("global")] = 2
    """The number of parity shards that cover all data shards.

    The code survives the loss of one more shard than this number.
    """


class _CodeChoice(Section, frozen=True, kw_only=True):
    replication: Annotated[int | None, Range(1, WIDTH_MAX)] = None
    """The number of full copies of each large body, regardless of the cluster's replication factor.

    This is an alternative to `rs` and `lrc`.
    """
    rs: ReedSolomon | None = None
    lrc: LocallyRepairable | None = None
    backend: Annotated[CodingLibrary | None, Derived(f"`{RS_BACKEND}`; for `lrc`, `{LRC_BACKEND}`")] = None
    """The erasure-coding library that computes the parity shards."""

    @property
    def code(self) -> Code | None:
        """The configured erasure code, or None if each replica of a slot stores a full copy."""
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
    """A rule that selects the erasure code for the objects whose paths start with a prefix."""

    prefix: str
    """The path prefix to which the rule applies, starting with the bucket, as in `photos/`.

    If several rules match, the longest prefix wins. A rule that names no code selects ordinary replication.
    """


class BodySettings(_CodeChoice, frozen=True):
    """Erasure coding of bodies above 64 KiB (docs/operate/nodes-and-disks.md#erasure-coding)."""

    overrides: Annotated[tuple[CodeRule, ...], Key("rules")] = ()
    repair_bytes_per_s: Positive = 64 * MIB
    """The maximum rate at which each node reads data to repair shards, or to convert bodies to another code."""

    @property
    def codes(self) -> dict[str, Code | None]:
        """The configured code of each path prefix, with any default under "". None means ordinary replication."""
        return ({"": self.code} if self.code else {}) | {rule.prefix: rule.code for rule in self.overrides}

    def code_of(self, path: str) -> Code | None:
        """Return the erasure code for a path, or None if its body is replicated in the ordinary way.

        The matching rule with the longest prefix wins, and the section's own code is the default. Internal paths are
        always replicated.
        """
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
        """Record an error in `source` for each code that is invalid, or needs more nodes than the cluster has.

        In a cluster of one node, its disks count instead. `impl.bodies.codec.check_codes` tests the libraries.
        """
        for prefix, code in self.codes.items():
            if code and (remedy := _misfit(code, nodes, disks)):
                source.reject(f"{code} for {prefix or 'all paths'}", remedy)


class KeySettings(Section, frozen=True, kw_only=True):
    """The name and secret of one version of a master key."""

    name: Annotated[str, Match(KEY_NAME.pattern, "use 1 to 128 letters, digits, '-' or '_'")] = DEFAULT_KEY
    """The name of the master key.

    Entries with the same name are versions of one key: the first encrypts new data, and all of them can decrypt.
    """
    # no stricter than for the cluster's secret, since a former one must stay listed here while it is needed
    secret: Annotated[str, Match(".{8,}", "it is too short; use the output of `openssl rand -base64 32`")]
    """The key material, which should be 32 random bytes as text, for example from `openssl rand -base64 32`.

    Use `${NAME}` to keep it out of the file. `auth.cluster_secret` acts as an implicit last entry for the key
    `default`.
    """


class VaultSettings(Section, frozen=True):
    """The settings for using the Transit engine of HashiCorp Vault as a key service."""

    address: Annotated[str, Match("https?://.*", "use a URL, such as https://vault.example.org:8200")]
    """The URL of the Vault server. Vault is used for SSE-KMS keys that are not listed in `encryption.keys`."""
    token: str = ""
    """The token with which nodes authenticate to Vault. Use `${NAME}` to keep it out of the file."""
    token_file: Path | None = None
    """A file that contains the Vault token, such as the sink of Vault Agent.

    The file is read for each request. Set either this or `token`.
    """
    mount: str = "transit"
    """The path at which the Transit engine is mounted in Vault."""
    namespace: str = ""
    """The Vault namespace that contains the Transit engine, if namespaces are in use."""
    ca_file: Path | None = None
    """A PEM file with the authority that signed Vault's TLS certificate."""
    timeout_s: Seconds = 5.0
    """The timeout of a request to Vault."""

    def validated(self, source: Source) -> Self:
        if bool(self.token) == bool(self.token_file):
            source.error("token", HIDDEN if self.token else "missing", "give either token or token_file")
        return replace(self, address=self.address.rstrip("/"), mount=self.mount.strip("/"))


class EncryptionSettings(Section, frozen=True):
    """The master keys that protect encrypted objects and stored secrets (docs/operate/security.md#encrypt-objects)."""

    keys: tuple[KeySettings, ...] = ()
    vault: VaultSettings | None = None
    rotation_grace_s: Annotated[Seconds, Agreed(float)] = 60.0
    """The time for which a key rotation waits for writes in progress, on any node, that have used the old key."""

    def validated(self, source: Source) -> Self:
        """Record an error for each key whose first version, the one that encrypts, is too short.

        Older versions may be short, so that a rotation can replace them.
        """
        names = [key.name for key in self.keys]
        for index, key in enumerate(self.keys):
            if key.name not in names[:index] and len(key.secret) < SECRET_CHARS_MIN:
                remedy = "use the output of `openssl rand -base64 32`; if this key is in use, keep it after the new one"
                source.error(f"keys[{index}].secret", HIDDEN, f"it is too short; {remedy}")
        return self


def _misfit(code: Code, nodes: int, disks: int) -> str:
    """Return why a cluster of this size cannot use a code, with a remedy, or "" if it can."""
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
