"""docs/reference/configuration.md and the configuration's JSON schema: every key, from the code that reads it."""

import re
from pathlib import Path
from typing import Any, Final

import msgspec

from impl.config.file import read_settings
from impl.config.section import Faults, Section

_CODE: Final = {
    "rs.k": "[erasure coding](../operate/erasure-coding.md) of bodies above 64 KiB: data shards of a Reed-Solomon code",
    "rs.m": "its parity shards: so many may be lost",
    "lrc.k": "instead: data shards of a locally repairable code",
    "lrc.local": "the groups that they form, each with a parity",
    "lrc.global": "its parities over all data; one more than this may be lost",
    "replication": "instead: this many copies, whatever the cluster's factor",
    "backend": "the library that computes parities",
}
MEANINGS: Final = {
    "initial_cluster": {
        "nodes[].node_id": "the node's name: 1 to 32 letters, digits, `-` or `_`",
        "nodes[].bind_addr": "where it listens, as host:port",
        "nodes[].advertise_addr": "where others reach it; without it, at `bind_addr`",
        "nodes[].added": "the cluster was initialised without it ([membership](../operate/membership.md))",
        "nodes[].rack": "its failure domain: replicas are spread over racks",
        "nodes[].disks[].path": "a directory for data; which disks a node has is fixed at its first start",
        "nodes[].disks[].weight": "the disk's share of the node's data, relative to the others",
        "nodes[].tls_bind_addr": "where it also serves clients over TLS; needs `tls`",
        "nodes[].grpc_bind_addr": "a port for gRPC only; with TLS if the node has a `tls_bind_addr`",
        "nodes[].nbd_bind_addr": "where it serves [volumes](../operate/volumes.md) by NBD; the usual port is 10809",
        "nodes[].iscsi_bind_addr": "the same for iSCSI; 3260",
        "nodes[].nvme_bind_addr": "the same for NVMe over TCP; 4420",
        "nodes[].peer_bind_addr": "a port for other nodes and operators only; `bind_addr` then serves only clients",
        "nodes[].peer_advertise_addr": "where others reach that port, if it is not at `peer_bind_addr`",
        "replication.factor": "replicas of each object; at most the number of nodes",
        "replication.min_write_replicas": "replicas that have a write on disk once it is acknowledged; a majority",
        "replication.total_slots": "the number of slots that paths are hashed into; fixed at the first start",
    },
    "auth": {"cluster_secret": "authenticates nodes to each other; the same for all, 8 characters or more"},
    "s3": {
        "enabled": "serve the S3 API",
        "credentials_file": "the access keys ([`access.md`](../operate/access.md)); without "
        "it, all requests are denied",
        "region": "the region that clients sign for",
        "domains": "domains for virtual-hosted buckets: `BUCKET.DOMAIN`",
        "anonymous": "anyone may do anything through S3: for tests and trusted networks",
        "simple_keys": "allow key and secret in the headers `x-access-key` and `x-secret-key`",
        "signature_v2": "allow AWS Signature Version 2, which boto3 presigns URLs and forms with by default",
        "website_domains": "domains for [websites](../operate/website.md): `BUCKET.DOMAIN`",
        "customer_keys_without_tls": "accept SSE-C keys over plain HTTP, as behind a proxy that ends TLS",
        "part_bytes_min": "the minimum size of each part of a multipart upload but the last; AWS has 5 MiB",
        "rules.lifecycle_every_s": "seconds between two passes of the [lifecycle](../operate/lifecycle.md) worker",
        "rules.lifecycle_day_s": "the length of a day for lifecycle rules; shorten it only in tests",
        "rules.access_logs_every_s": "seconds after which a node writes the [access "
        "logs](../operate/access-logs.md) it holds",
        "rules.deliver_every_s": "seconds between two searches for changes that targets are owed",
        "rules.backlog_max": "deliveries that may wait for one bucket; beyond, its writes get 503 SlowDown",
        "rules.targets[].name": "what [notifications](../operate/notifications.md) and "
        "[replication](../operate/replication.md) call it",
        "rules.targets[].kind": "`webhook` and `file` take notifications, `s3` takes replicas",
        "rules.targets[].accounts": "required: the accounts whose buckets may use it; `*` for all",
        "rules.targets[].url": "the address of a webhook, or the endpoint of an S3 store",
        "rules.targets[].allow_http": "allow a URL without TLS",
        "rules.targets[].ca_file": "PEM: the authority that signs its certificate, if the system does not know it",
        "rules.targets[].token": "sent to a webhook as `Authorization: Bearer`; best as `${NAME}`",
        "rules.targets[].path": "the file that each node appends to",
        "rules.targets[].region": "the region of an S3 store",
        "rules.targets[].access_key_id": "the key that writes replicas",
        "rules.targets[].secret_access_key": "its secret, best as `${NAME}`",
    },
    "access": {
        "trusted_proxies": "addresses or networks whose `X-Forwarded-For` and `X-Forwarded-Proto` are believed",
        "oidc_issuers": "the URLs that accounts may register as [OpenID Connect providers](../operate/iam.md#sessions)",
    },
    "native": {"anonymous": "anyone may do anything through the native API"},
    "grpc": {
        "enabled": "serve [gRPC](../operate/grpc.md) on the ports for clients; with access "
        "keys, it needs `s3.simple_keys`",
        "calls_max": "calls at once; beyond, the address with most of them loses the slowest",
        "message_bytes_max": "bytes of one message; larger objects are streamed",
    },
    "monitoring": {"anonymous": "which of `healthz` (with `/_health` and `/_ready`) and `metrics` need no credentials"},
    "opentelemetry": {
        "endpoint": "the URL of a collector for [spans](../operate/monitoring.md#spans), by OTLP over HTTP",
        "sample_ratio": "the share of requests that get a span, up to 1; a client's `traceparent` overrides it",
    },
    "tls": {
        "certificate_file": "PEM: the certificate for clients, then those that lead to a root",
        "key_file": "PEM: its private key (chmod 600)",
    },
    "volumes": {
        "anonymous": "which of `nbd`, `iscsi` and `nvme` need no authentication: for trusted networks",
        "tls.certificate_file": "PEM: the node's certificate for NBD clients",
        "tls.key_file": "PEM: its private key (chmod 600)",
        "tls.ca_file": "PEM: the authority that signs the certificates of NBD clients",
        "chap[].user": "an iSCSI user",
        "chap[].secret": "its secret, 12 characters or more",
        "chap[].target_secret": "with this, the node proves itself to the user, as `amberio`",
        "cache_bytes": "the read cache of all volumes at a node",
        "timeout_s": "how long a request waits for a quorum before it fails",
        "collect_every_s": "the rest between two searches for extents that nothing needs",
        "trace_file": "for tests on one machine: all nodes append the events of `Volume.tla` to this file",
    },
    "log": {
        "backend": "the ordered log of the [log-authoritative "
        "tier](../operate/log-tier.md): `file` in the node itself, for a "
        "cluster of one; `server`, which is `amberio log serve`; or `redis`",
        "buckets": "the buckets that the log decides, or `*` for all; name a bucket before you create it",
        "directory": "for `file` and `server`: where the log is",
        "address": "for `server`: its host and port",
        "url": "for `redis`: `redis://` or `rediss://`, and host and port",
        "password": "for `redis`",
        "name": "the log's keys in Redis begin with `{NAME}:`, and its objects in the archive with `_NAME/`",
        "timeout_s": "how long a request to the log may take",
        "bytes_max": "once the log holds this much, as the archive lags, writes get `503 SlowDown`",
        "followers": "nodes that never ship, and answer S3's reads without asking the log",
        "follower_lag_s": "how far behind the log such an answer may be",
        "low_water_mark": "`manual`: entries are shipped only after `amberio log release`",
        "lease_s": "how soon another node takes over from a shipper that has failed",
        "ship_every_s": "how long entries wait for their segment to fill",
        "segment_bytes": "the size at which a segment is sealed",
        "ship_concurrency": "how many segments are uploaded in parallel",
        "trim_after_s": "how long shipped entries stay in the log; a node that is away for longer loses its hot tier",
        "fanout": "how many runs of one level are merged into one of the next",
        "retention_s": "how far back reads and restores can go, at least; a request whose body takes longer is refused",
        "drill_every_s": "the rest between two restore drills",
        "hot_bytes": "how much of what the archive has a node also keeps on its disk",
        "pool_bytes": "how much of that it keeps in memory",
        "trace_file": "for tests on one machine: all nodes append the events of `LogTiering.tla` to this file",
    },
    "peer_tls": {
        "certificate_file": "PEM: this node's certificate for TLS between nodes; every node needs a `peer_bind_addr`",
        "key_file": "PEM: its private key (chmod 600)",
        "ca_file": "PEM: the authority that signs the certificates of all nodes",
    },
    "encryption": {
        "keys[].name": "the name of a master key; of those with the same name, the first encrypts and all decrypt",
        "keys[].secret": "32 random bytes as text, best as `${NAME}`; `auth.cluster_secret` is the last `default` key",
        "rotation_grace_s": "seconds that a rotation waits for writes in progress "
        "([encryption](../operate/encryption.md))",
        "vault.address": "the URL of Vault, which has the SSE-KMS keys that are not in `keys`",
        "vault.token": "a token for it, best as `${NAME}`",
        "vault.token_file": "instead, a file with the token, such as Vault Agent's sink; read for each request",
        "vault.mount": "the path of the Transit engine",
        "vault.namespace": "its namespace, if Vault has any",
        "vault.ca_file": "PEM: the authority that signs its certificate",
        "vault.timeout_s": "seconds that a request to it may take",
    },
    "archive": {
        "archive_type": "the kind of archive ([`archive.md`](../operate/archive.md))",
        "mode": "when a write is answered: once the archive has it, or before; `none`: it is not archived",
        "rules[].prefix": "paths with this prefix, bucket included, have their own mode; the longest match wins",
        "rules[].mode": "their mode",
        "key_prefix": "the prefix of keys in the archive, before the bucket's name",
        "s3.bucket": "the bucket of the archive; required with `archive_type: s3`",
        "s3.region": "its region",
        "s3.endpoint": "the URL of a store that is not AWS",
        "s3.allow_http": "allow an endpoint without TLS",
        "s3.key_prefix": "the same as `archive.key_prefix`, which wins if both are set",
        "s3.credentials.access_key_id": "without keys, the environment's are used, as for any AWS client",
        "s3.credentials.secret_access_key": "best as `${NAME}`, from the environment",
        "directory.path": "an existing directory; required with `archive_type: directory`",
        "lag_bytes_max": "bytes that may wait for the archive on a node; beyond, writes get 503 SlowDown",
        "lag_s_max": "seconds that a write may wait for the archive; beyond, the same",
        "evict_above_bytes": "when a node holds more, bodies that the archive has leave the disk; 0: never",
        "request_lifetime_s": "seconds after which a request to the archive can have no effect any more",
        "ship_concurrency": "objects that a node ships at a time",
        "refused_again_s": "seconds until an object that the archive refused is retried",
    },
    "init_scan": {
        "enabled": "a new cluster imports what its archive holds",
        "page_size": "objects that it lists at a time",
    },
    "registry": {
        "backend": "where the cluster's initial configuration is kept; `embedded`: each node's own disk",
        "namespace": "separates clusters that share a registry",
        "timeout_s": "seconds that a request to the registry may take",
        "redis.url": "`redis://` or, for TLS, `rediss://`, with the number of the database",
        "redis.username": "the user, if it asks for one",
        "redis.password": "the password, best as `${NAME}`",
        "redis.ca_file": "PEM: the authority that signs its certificate",
        "etcd.endpoints": "URLs of one etcd cluster, asked in this order",
        "etcd.username": "the user, if it asks for one",
        "etcd.password": "the password, best as `${NAME}`",
        "etcd.ca_file": "PEM: the authority that signs its certificate",
    },
    "limits": {
        "header_bytes_max": "bytes of a request's headers",
        "request_line_bytes_max": "bytes of a request's first line",
        "object_bytes_max": "bytes of an object",
        "connections_max": "connections at once; beyond, the longest idle one is closed",
        "connections_per_address_max": "the same from one address; raise it behind a proxy",
        "requests_max": "requests at once; beyond, the address with most of them loses the slowest",
        "idle_s": "seconds after which an idle connection is closed",
        "header_s": "seconds that the headers of a request may take, and a TLS handshake",
        "body_stall_s": "seconds in which a client that uploads must send `slow_bytes_min`",
        "write_stall_s": "seconds in which a client that downloads must read `slow_bytes_min`",
        "slow_bytes_min": "bytes that a client must transfer in that time, or be disconnected",
        "lame_duck_s": "seconds that a node still serves after SIGTERM while its health check answers 503",
        "drain_s": "seconds that it then waits for requests to finish",
        "request_s": "seconds that a request may wait for its quorum, or for memory",
        "read_leases": "read buckets, identities and uploads from memory under a lease; false costs round trips, "
        "and assumes nothing about the rate of this node's clock ([why](../internals/decisions.md))",
        "cache_bytes": "memory for cached heads",
        "unread_bytes_max": "memory for bodies that have arrived and wait",
        "uploads_bytes_max": "memory for uploads under way",
        "downloads_bytes_max": "memory for downloads under way",
        "documents_bytes_max": "memory for what requests hold whole: JSON, XML, gRPC messages, listings; "
        "an account gets a quarter. Requests to volumes have as much again",
        "documents_wait_s": "seconds that a request may wait for that memory",
        "workers_max": "worker processes for Select, the catalog and sharing; an account gets half",
        "worker_bytes_max": "memory of each worker process",
        "worker_s": "seconds that a job in a worker may take; ten times as many to compact or filter a table",
    },
    "storage": {
        "engine": "what keeps the metadata and small bodies ([how to "
        "choose](../internals/engines.md)); nodes may differ",
        "path": "a node without `disks` keeps its data in the directory `NODE_ID` below this one",
        "memory_bytes_max": "how much the engine `memory` holds, bodies included; then it is a full disk",
        "erasure.data_blocks": "another name of `bodies.rs.k`",
        "erasure.parity_blocks": "another name of `bodies.rs.m`",
        "wal.sync": "for the [log tier](../operate/log-tier.md): whether a node syncs each "
        "batch; the log has it in any case",
        "wal.segment_bytes": "the size of the files of its write-ahead log",
        "wal.compression": "whether their records are compressed by zstd",
    },
    "enable_erasure_coding": {"": "another way to give `bodies.rs`, with the next two keys"},
    "erasure_data_blocks": {"": "its `k`"},
    "erasure_parity_blocks": {"": "its `m`"},
    "storage_backend": {"": "another name of `storage.engine`"},
    "storage_root": {"": "another name of `storage.path`"},
    "bodies": {
        **_CODE,
        "rules[].prefix": "the paths that this rule is for, such as `photos/`; the longest prefix wins",
        **{f"rules[].{key}": "as above; a rule without a code replicates" for key in _CODE},
        "repair_bytes_per_s": "how fast each node reads for repair and conversion",
    },
    **{
        f"log_{key}": {"": f"another name of `log.{key}`"}
        for key in ("backend", "buckets", "directory", "address", "url")
    },
    "healing": {
        "enabled": "fetch from other replicas what this node has missed",
        "every_s": "seconds between two comparisons with the others",
        "parts_every_s": "seconds between two searches for bodies that are missing, damaged or not needed",
        "parts_grace_s": "seconds that an unreferenced body is kept; no upload may take longer",
        "scrub_bytes_per_s": "how fast bodies are read and checked",
        "scrub_row_bytes_per_s": "how fast database rows are read and checked; each counts as 1 KiB at least",
        "tombstone_grace_s": "seconds that a deletion is remembered at least",
        "tombstones_every_s": "seconds between two searches for deletions that can be forgotten",
    },
    "logging": {
        "format": "aligned text for people, or a JSON object a line",
        "level": "the lowest level that is logged",
        "access_every": "log every n-th request; 0: only those that fail",
    },
    "audit": {
        "objects": "record writes and deletes of objects in the [audit log](../operate/admin.md#audit-log), too",
        "events_max": "how many events of each kind a node keeps; each takes about 400 bytes",
        "directory": "where the node keeps them; no two nodes may share it",
    },
    "catalog": {"enabled": "serve the [Iceberg catalog](../operate/iceberg.md), and maintain its tables"},
    "sharing": {"enabled": "serve [Delta Sharing](../operate/delta-sharing.md) to recipients"},
    "console": {"enabled": "serve the [console](../operate/console.md), and put stored pages into a sandbox"},
    "trace": {
        "enabled": "write a trace that `checker` can judge",
        "directory": "where traces are written; required with `enabled`",
    },
    "routes": {"NODE": "where this node dials another one, instead of its `advertise_addr`"},
}
"""What each key means, by section, in the order of the document."""
DEFAULTS: Final = {
    "audit.directory": "`audit` on its first disk",
    "initial_cluster.nodes[].rack": "its `node_id`",
    "initial_cluster.replication.factor": "`3`, or fewer nodes",
    "initial_cluster.replication.min_write_replicas": "a majority",
    "archive.mode": "`write_through` with an archive",
    "archive.s3.bucket": "",
    **{f"bodies.{within}{key}": "" for within in ("", "rules[].") for key in ("replication", "backend")},
    "bodies.backend": "`isa_l_cauchy`; for `lrc`, `isa_l_vandermonde`",
    "limits.lame_duck_s": "`7`; `0` for a cluster of one",
    "monitoring.anonymous": "`[healthz]`",
    "registry.etcd.endpoints": "`[http://127.0.0.1:2379]`",
}
"""Defaults that depend on other keys, or that are not set where the key is read."""
_TLS: Final = {"certificate_file": "/c", "key_file": "/k", "ca_file": "/a"}
_EXAMPLE: Final = {
    "initial_cluster": {
        "nodes": [
            {"node_id": name, "bind_addr": f"{name}:1", "tls_bind_addr": f"{name}:2", "disks": [{"path": "/d"}]}
            for name in ("n1", "n2", "n3")
        ]
    },
    "archive": {"archive_type": "s3", "rules": [{"prefix": "a"}]},
    "bodies": {"rules": [{"prefix": "a"}]},
    "encryption": {"keys": [{}], "vault": {}},
    "s3": {"rules": {"targets": [{"name": "a"}]}},
    "tls": _TLS,
    "volumes": {"tls": _TLS, "chap": [{}]},
    "peer_tls": _TLS,
}
"""Includes the sections whose keys are read only if the section is present."""
_BEGIN: Final = """\
# Configuration

<!-- written by `make reference` -->

A configuration is a YAML file; if it contains a secret, it must be private (`chmod 600`). `${NAME}` in a text is
taken from the environment. Relative paths begin at the file's own directory. All nodes of a cluster can be given the
same file. An unknown key is refused. `SIGHUP` reloads the file ([`restarts.md`](../operate/restarts.md)).

For completion and checks in your editor, point it to the [JSON schema](configuration.schema.json), for example with the
first line `# yaml-language-server: $schema=docs/reference/configuration.schema.json`. The schema
knows keys, types and ranges;
required keys, and rules that involve several, are checked when a node starts.
"""


class Field(msgspec.Struct, frozen=True):
    """A key as the server reads it: its type and range in words, its default, and the JSON schema of its value."""

    kind: str
    default: str
    schema: dict[str, object]


class Notes(Faults):
    """Also records the keys that were read, by their full names, with `[]` for each place in a list."""

    def __init__(self) -> None:
        super().__init__("example")
        self.fields: dict[str, Field] = {}


class Noting(Section):
    """A section that records which keys are read, and how."""

    def text(self, key: str, default: str | None = None) -> str:
        self._note(key, "text", default, type=["string", "integer"])
        return super().text(key, default)

    def path(self, key: str, default: str | None = None) -> Path | None:
        self._note(key, "path", default, type="string")
        return super().path(key, default)

    def integer(self, key: str, default: int, low: int, high: int) -> int:
        self._note(key, f"integer, {low} to {_short(high)}", default, type="integer", minimum=low, maximum=high)
        return super().integer(key, default, low, high)

    def number(self, key: str, default: float, above: float, or_zero: bool = False) -> float:
        if or_zero:
            self._note(key, "number, 0 or more", default, type="number", minimum=0)
        else:
            self._note(key, f"number above {above:g}", default, type="number", exclusiveMinimum=above)
        return super().number(key, default, above, or_zero)

    def boolean(self, key: str, default: bool) -> bool:
        self._note(key, "true or false", default, type="boolean")
        return super().boolean(key, default)

    def choice(self, key: str, allowed: tuple[str, ...], default: str, not_yet: tuple[str, ...] = ()) -> str:
        self._note(key, " or ".join(f"`{word}`" for word in allowed), default, enum=list(allowed))
        return super().choice(key, allowed, default, not_yet)

    def choices(self, key: str, allowed: tuple[str, ...]) -> tuple[str, ...]:
        self._note(key, "list of names", "", type="array", items={"enum": list(allowed)})
        return super().choices(key, allowed)

    def texts(self, key: str) -> tuple[str, ...]:
        self._note(key, "list of texts", "", type="array", items={"type": "string"})
        return super().texts(key)

    def _note(self, key: str, kind: str, default: object, **schema: object) -> None:
        assert isinstance(self._faults, Notes)
        name = re.sub(r"^routes\..*", "routes.NODE", re.sub(r"\[\d+\]", "[]", self._name(key)))
        if default is None:
            shown = "required"
        elif isinstance(default, bool):
            shown = f"`{str(default).lower()}`"
        else:
            shown = f"`{default:g}`" if isinstance(default, float) else f"`{default}`" if default != "" else ""
        self._faults.fields.setdefault(name, Field(kind, shown, schema))


def _short(number: int) -> str:
    """A large power of two as such, and any other number in digits."""
    return f"2^{number.bit_length() - 1}" if number > 2**16 and number.bit_count() == 1 else str(number)


def fields() -> dict[str, Field]:
    """All keys that are read."""
    notes = Notes()
    read_settings(Noting("", _EXAMPLE, notes))
    return notes.fields


def document() -> str:
    """The page. Raises AssertionError if a key is not explained, or if nothing reads it."""
    known = fields()
    explained = {f"{section}.{key}".rstrip(".") for section, keys in MEANINGS.items() for key in keys}
    assert explained == known.keys(), f"explain in MEANINGS what is read: {sorted(explained ^ known.keys())}"
    lines = [_BEGIN]
    for section, meanings in MEANINGS.items():
        lines += [f"## `{section}`\n", "| key | value | default | meaning |", "|---|---|---|---|"]
        for key, meaning in meanings.items():
            name = f"{section}.{key}".rstrip(".")
            default = DEFAULTS.get(name, known[name].default)
            lines.append(f"| `{key or section}` | {known[name].kind} | {default} | {meaning} |")
        lines.append("")
    return "\n".join(lines)


def json_schema() -> dict[str, Any]:
    """The keys with their types, ranges and meanings, for editors."""
    root = _mapping()
    for name, field in fields().items():
        *sections, key = name.split(".")
        parent = root
        for section in sections:
            empty = {"type": "array", "items": _mapping()} if section.endswith("[]") else _mapping()
            child = parent["properties"].setdefault(section.removesuffix("[]"), empty)
            parent = child.get("items", child)
        described = {"description": MEANINGS[name.partition(".")[0]][name.partition(".")[2]], **field.schema}
        if key == "NODE":
            parent["additionalProperties"] = described
        else:
            parent["properties"][key] = described
    return root


def _mapping() -> dict[str, Any]:
    return {"type": "object", "additionalProperties": False, "properties": {}}
