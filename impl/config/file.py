"""The configuration file: YAML to a frozen, typed model, checked as a whole before anything starts.

`load` names every fault at once, each with its key, the value seen and what would be right. The keys are those
of docs/reference/configuration.md (`ci/reference/configuration.py`). `${NAME}` in a text is taken from the environment.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from impl.access.settings import read_access, read_monitoring, read_native
from impl.archive.settings import read_archive, read_scan
from impl.cluster.registry.settings import read_registry
from impl.config.extras import read_grpc, read_opentelemetry
from impl.config.rules import read_rules
from impl.config.secret_values import VARIABLE, written_secrets
from impl.config.section import Faults, Section
from impl.config.settings import (
    PART_BYTES_MIN,
    Address,
    AuthSettings,
    DiskSettings,
    HealingSettings,
    Limits,
    LoggingSettings,
    NodeSettings,
    Replication,
    S3Settings,
    Settings,
    Switch,
    TraceSettings,
)
from impl.config.storage import read_coding, read_root, read_storage
from impl.config.tls import PeerTlsSettings, TlsSettings
from impl.config.volumes import PROTOCOLS, read_volumes
from impl.config.yaml_reader import BadYaml, read_yaml
from impl.errors import ConfigError
from impl.host.private_files import exposed_mode
from impl.keys.settings import read_encryption
from impl.logtier.settings import read_log
from impl.model import INLINE_BODY_BYTES_MAX, TOTAL_SLOTS
from impl.services.admin.settings import read_audit

LAME_DUCK_S: Final = 7.0
"""Of a node that others can stand in for: more than HAProxy's three failed checks, 2 s apart; less than the 10 s after
which Docker kills."""
NODES_MAX: Final = 64
DISKS_MAX: Final = 32
NODE_ID: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,31}")
WILDCARDS: Final = ("0.0.0.0", "::")
REGION: Final = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,62}[a-z0-9])?")
HOST_NAME: Final = re.compile(r"(?=.{1,253}\Z)[a-z0-9](?:[a-z0-9-]*[a-z0-9])?(?:\.[a-z0-9](?:[a-z0-9-]*[a-z0-9])?)*")

Tree = Mapping[str, object]
"""A configuration as it is written: nothing checked, no variable filled in."""


def load(file: Path, environment: Mapping[str, str]) -> Settings:
    """Read and check a configuration file. Raises ConfigError with one line for each fault."""
    return settings_of(read_tree(file), environment, file.name, file)


def read_tree(file: Path) -> Tree:
    """The content of a configuration file, as it is written. Raises ConfigError."""
    try:
        tree = read_yaml(file.read_text(encoding="utf-8"))
    except FileNotFoundError:
        raise ConfigError(f"{file}: no such file; give the path of a configuration with --config") from None
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"{file}: cannot be read: {error}") from None
    except BadYaml as error:
        raise ConfigError(f"{file}: {error}") from None
    if not isinstance(tree, dict):
        raise ConfigError(f"{file}: must be a mapping of sections, such as initial_cluster: ...")
    return tree


def settings_of(tree: Tree, environment: Mapping[str, str], name: str, file: Path | None = None) -> Settings:
    """What a tree means; `name` is what faults call it, and who may read `file` is checked if it stands in one.

    Raises ConfigError with one line for each fault.
    """
    settings, faults = examine(tree, environment, name, file)
    faults.raise_any()
    return settings


def examine(tree: Tree, environment: Mapping[str, str], name: str, file: Path | None = None) -> tuple[Settings, Faults]:
    """As `settings_of`, for callers that have more to check before they raise all faults at once.

    Where there is a fault, the settings have a usual value.
    """
    faults = Faults(name, None if file is None else file.absolute().parent)
    if file is not None:
        _refuse_open_secrets(file, tree, faults)
    root = Section("", _with_environment(tree, environment, "", faults), faults)
    settings = read_settings(root)
    root.refuse_unknown()
    return settings, faults


def read_settings(root: Section) -> Settings:
    """The settings that the whole tree means; faults are noted in it."""
    cluster = root.section("initial_cluster", required=True)
    storage = root.section("storage")
    below = read_root(root, storage)
    nodes = tuple(_read_node(node, below) for node in cluster.sections("nodes", required=True))
    _check_nodes(cluster, nodes)
    archive = read_archive(root.section("archive"))
    return Settings(
        registry=read_registry(root.section("registry")),
        nodes=nodes,
        storage=read_storage(root, storage, nodes),
        replication=_read_replication(cluster.section("replication"), sum(not node.is_added for node in nodes)),
        auth=AuthSettings(_read_secret(root.section("auth", required=True))),
        limits=(limits := _read_limits(root.section("limits"), len(nodes))),
        healing=_read_healing(root.section("healing")),
        bodies=read_coding(root, storage, len(nodes), archive),
        trace=_read_trace(root.section("trace")),
        logging=_read_logging(root.section("logging")),
        routes=_read_routes(root.section("routes"), nodes),
        s3=(s3 := _read_s3(root.section("s3"))),
        grpc=read_grpc(root.section("grpc"), nodes, s3, limits),
        opentelemetry=read_opentelemetry(root.section("opentelemetry")),
        native=read_native(root.section("native")),
        access=read_access(root.section("access")),
        monitoring=read_monitoring(root.section("monitoring")),
        audit=read_audit(root.section("audit")),
        console=Switch(root.section("console").boolean("enabled", True)),
        catalog=Switch(root.section("catalog").boolean("enabled", True)),
        sharing=Switch(root.section("sharing").boolean("enabled", True)),
        tls=_read_tls(root, nodes),
        volumes=read_volumes(root.section("volumes"), {name for node in nodes for name, _ in node.block_bind_addrs}),
        peer_tls=_read_peer_tls(root, nodes),
        encryption=read_encryption(root.section("encryption")),
        archive=archive,
        log=read_log(root, storage, archive, tuple(node.node_id for node in nodes)),
        init_scan=read_scan(root.section("init_scan"), archive),
    )


def _read_node(node: Section, below: Path | None) -> NodeSettings:
    node_id = node.text("node_id")
    if node_id and not NODE_ID.fullmatch(node_id):
        node.fault("node_id", node_id, "use 1 to 32 letters, digits, '-' or '_'")
    bind = _read_address(node, "bind_addr", node.text("bind_addr"))
    advertised = node.text("advertise_addr", "")
    advertise = _read_address(node, "advertise_addr", advertised) if advertised else bind
    by_tls, by_grpc = node.text("tls_bind_addr", ""), node.text("grpc_bind_addr", "")
    disks = tuple(
        DiskSettings(disk.path("path") or Path(), disk.number("weight", 1.0, above=0.0))
        for disk in node.sections("disks", required=below is None)
    )
    if not disks and below is not None:
        disks = (DiskSettings(below / node_id),)
    if len(disks) > DISKS_MAX:
        node.fault("disks", f"a list of {len(disks)}", f"at most {DISKS_MAX} disks make a node")
    paths = [str(disk.path) for disk in disks]
    for position, path in enumerate(paths):
        if path in paths[:position]:
            node.fault(f"disks[{position}].path", path, "another disk of this node has it; give each its own")
    return NodeSettings(
        node_id=node_id,
        bind_addr=bind,
        advertise_addr=advertise,
        rack=node.text("rack", node_id),
        disks=disks,
        is_added=node.boolean("added", False),
        tls_bind_addr=_read_address(node, "tls_bind_addr", by_tls) if by_tls else None,
        grpc_bind_addr=_read_address(node, "grpc_bind_addr", by_grpc) if by_grpc else None,
        block_bind_addrs=tuple(
            (protocol, _read_address(node, f"{protocol}_bind_addr", text))
            for protocol in PROTOCOLS
            if (text := node.text(f"{protocol}_bind_addr", ""))
        ),
        **_read_peer_addresses(node, advertise),
    )


def _read_peer_addresses(node: Section, advertise: Address) -> dict[str, Address]:
    bound, advertised = node.text("peer_bind_addr", ""), node.text("peer_advertise_addr", "")
    if not bound:
        if advertised:
            node.fault(
                "peer_advertise_addr", advertised, "this node has no peer_bind_addr; give it one, or remove this"
            )
        return {}
    bind = _read_address(node, "peer_bind_addr", bound)
    if advertised:
        return {
            "peer_bind_addr": bind,
            "peer_advertise_addr": _read_address(node, "peer_advertise_addr", advertised),
        }
    host = advertise.host if bind.host in WILDCARDS else bind.host
    return {"peer_bind_addr": bind, "peer_advertise_addr": Address(host, bind.port)}


def _read_address(section: Section, key: str, text: str) -> Address:
    address = Address.parse(text)
    if text and address is None:
        section.fault(key, text, "use host:port, such as 127.0.0.1:8080")
    return address or Address("", 0)


def _check_nodes(cluster: Section, nodes: tuple[NodeSettings, ...]) -> None:
    if nodes and all(node.is_added for node in nodes):
        cluster.fault("nodes", "a list of added nodes", "keep those that the cluster was initialised with, too")
    if sum(not node.is_added for node in nodes) > NODES_MAX:
        cluster.fault("nodes", f"a list of {len(nodes)}", f"at most {NODES_MAX} nodes make a cluster")
    seen: dict[str, str] = {}
    for position, node in enumerate(nodes):
        claims = [("node_id", node.node_id), ("advertise_addr", str(node.advertise_addr))]
        if node.peer_advertise_addr is not None:
            claims.append(("advertise_addr", str(node.peer_advertise_addr)))
        for disk in dict.fromkeys(disk.path for disk in node.disks):
            # below the file, each node may have a copy of the file and its disk beside that
            if disk.name and not disk.is_relative_to(cluster.directory):
                claims.append(("disks", str(disk)))
        for key, value in claims[:1] if node.is_added else claims:  # it may be where a removed node was
            claim = f"{key} {value} {node.advertise_addr.host if key == 'disks' else ''}"
            if value and claim in seen:
                cluster.fault(f"nodes[{position}].{key}", value, f"it is already that of {seen[claim]}; give another")
            seen.setdefault(claim, f"nodes[{position}]")


def _read_replication(section: Section, nodes: int) -> Replication:
    factor = section.integer("factor", min(3, max(nodes, 1)), low=1, high=16)
    if nodes and factor > nodes:
        section.fault("factor", factor, f"the cluster has {nodes} {_plural('node', nodes)}; use {nodes} or less")
        factor = nodes
    majority = factor // 2 + 1
    least = section.integer("min_write_replicas", majority, low=1, high=16)
    if least > factor:
        where = f"the cluster has {nodes} {_plural('node', nodes)}" if least > nodes else f"factor is {factor}"
        section.fault("min_write_replicas", least, f"{where}; use {majority}", but=True)
    elif least < majority:
        why = "two writes could miss each other, or a lost disk hold the only copy of one"
        section.fault("min_write_replicas", least, f"{why}; use {majority} or more")
    return Replication(factor, least, section.integer("total_slots", TOTAL_SLOTS, low=1, high=65536))


def _plural(word: str, count: int) -> str:
    return word if count == 1 else word + "s"


def _read_secret(auth: Section) -> str:
    secret = auth.text("cluster_secret")
    if 0 < len(secret) < 8:
        auth.fault("cluster_secret", "(hidden)", "it is too short; use 8 characters or more, better 32 random ones")
    return secret


_LIMITS_MIN = {"documents_bytes_max": 32 * 2**20, "worker_bytes_max": 384 * 2**20}
"""With less, the largest documents of S3 do not fit, or the libraries of a worker."""


def _read_limits(section: Section, nodes: int) -> Limits:
    usual = Limits(lame_duck_s=LAME_DUCK_S if nodes > 1 else 0.0)
    values: dict[str, int | float] = {}
    for name in Limits.__struct_fields__:
        default = getattr(usual, name)
        if isinstance(default, bool):
            values[name] = section.boolean(name, default)
        elif isinstance(default, int):
            values[name] = section.integer(name, default, low=_LIMITS_MIN.get(name, 1), high=2**50)
        else:
            values[name] = section.number(name, default, above=0.0, or_zero=name == "lame_duck_s")
    least = 2 * INLINE_BODY_BYTES_MAX * int(values["requests_max"])
    if not section.has("uploads_bytes_max"):
        values["uploads_bytes_max"] = max(least, usual.uploads_bytes_max)
    elif values["uploads_bytes_max"] < least:
        section.fault(
            "uploads_bytes_max",
            int(values["uploads_bytes_max"]),
            f"slow clients could use it up: for requests_max {values['requests_max']} use {least} or more",
        )
    return Limits(**values)  # type: ignore[arg-type]  # each value has the type of its default


def _read_healing(section: Section) -> HealingSettings:
    usual = HealingSettings()
    return HealingSettings(
        enabled=section.boolean("enabled", usual.enabled),
        every_s=section.number("every_s", usual.every_s, above=0.0),
        parts_every_s=section.number("parts_every_s", usual.parts_every_s, above=0.0),
        parts_grace_s=section.number("parts_grace_s", usual.parts_grace_s, above=0.0),
        scrub_bytes_per_s=section.integer("scrub_bytes_per_s", usual.scrub_bytes_per_s, low=1, high=2**40),
        scrub_row_bytes_per_s=section.integer("scrub_row_bytes_per_s", usual.scrub_row_bytes_per_s, low=1, high=2**40),
        tombstone_grace_s=section.number("tombstone_grace_s", usual.tombstone_grace_s, above=0.0),
        tombstones_every_s=section.number("tombstones_every_s", usual.tombstones_every_s, above=0.0),
    )


def _read_trace(section: Section) -> TraceSettings:
    enabled = section.boolean("enabled", False)
    directory = section.path("directory", "")
    if enabled and not directory:
        section.fault("directory", "missing", "tracing is on; give the directory to write traces into")
    return TraceSettings(enabled, directory)


def _read_logging(section: Section) -> LoggingSettings:
    return LoggingSettings(
        section.choice("format", ("human", "json"), "human"),
        section.choice("level", ("debug", "info", "warning", "error"), "info"),
        section.integer("access_every", 0, low=0, high=2**31),
    )


def _read_s3(section: Section) -> S3Settings:
    usual = S3Settings()
    region = section.text("region", usual.region)
    if not REGION.fullmatch(region):
        section.fault("region", region, "use lower-case letters, digits and '-', such as us-east-1")
    domains, website_domains = _read_domains(section, "domains"), _read_domains(section, "website_domains")
    for domain in domains:
        if any(f".{domain}".endswith(f".{above}") for above in website_domains):
            section.fault("domains", domain, "websites are served there; give them a domain of their own")
    file = section.path("credentials_file", "")
    simple_keys = section.boolean("simple_keys", usual.simple_keys)
    if simple_keys and not file:
        section.fault("simple_keys", "true", "there are no keys without a credentials_file; give one, or use false")
    return S3Settings(
        enabled=section.boolean("enabled", usual.enabled),
        credentials_file=file,
        region=region,
        anonymous=section.boolean("anonymous", usual.anonymous),
        domains=domains,
        website_domains=website_domains,
        rules=read_rules(section.section("rules")),
        simple_keys=simple_keys,
        customer_keys_without_tls=section.boolean("customer_keys_without_tls", usual.customer_keys_without_tls),
        signature_v2=section.boolean("signature_v2", usual.signature_v2),
        part_bytes_min=section.integer("part_bytes_min", PART_BYTES_MIN, low=1, high=PART_BYTES_MIN),
    )


def _read_domains(section: Section, key: str) -> tuple[str, ...]:
    domains = section.texts(key)
    for domain in domains:
        if not HOST_NAME.fullmatch(domain):
            section.fault(key, domain, "use lower-case host names without a port, such as s3.example.org")
    return domains


def _read_tls(root: Section, nodes: tuple[NodeSettings, ...]) -> TlsSettings | None:
    listens = any(node.tls_bind_addr is not None for node in nodes)
    if not root.has("tls"):
        if listens:
            root.fault("tls", "missing", "a node has a tls_bind_addr; give certificate_file and key_file here")
        return None
    section = root.section("tls")
    certificate, key = section.path("certificate_file"), section.path("key_file")
    if not listens:
        root.fault(
            "tls", "set", "no node of initial_cluster.nodes has a tls_bind_addr; give it one, such as 0.0.0.0:8443"
        )
    return TlsSettings(certificate or Path(), key or Path())


def _read_peer_tls(root: Section, nodes: tuple[NodeSettings, ...]) -> PeerTlsSettings | None:
    if not root.has("peer_tls"):
        return None
    section = root.section("peer_tls")
    if without := [node.node_id for node in nodes if node.peer_bind_addr is None]:
        root.fault(
            "peer_tls", "set", f"{', '.join(without)} must have a peer_bind_addr, as TLS needs a port of its own"
        )
    certificate, key, authority = (section.path(name) or Path() for name in ("certificate_file", "key_file", "ca_file"))
    return PeerTlsSettings(certificate, key, authority)


def _read_routes(section: Section, nodes: tuple[NodeSettings, ...]) -> dict[str, Address]:
    routes = {}
    for node in nodes:
        if text := section.text(node.node_id, ""):
            routes[node.node_id] = _read_address(section, node.node_id, text)
    return routes


def _with_environment(value: object, environment: Mapping[str, str], key: str, faults: Faults) -> object:
    """The tree with every `${NAME}` replaced; an unset one is a fault."""
    if isinstance(value, dict):
        return {
            name: _with_environment(part, environment, f"{key}.{name}".lstrip("."), faults)
            for name, part in value.items()
        }
    if isinstance(value, list):
        return [_with_environment(part, environment, f"{key}[{at}]", faults) for at, part in enumerate(value)]
    if not isinstance(value, str):
        return value

    def replacement(match: re.Match[str]) -> str:
        name = match.group(1)
        if name not in environment:
            faults.add(key, f"${{{name}}}", "this environment variable is not set; export it, or write the value")
        return environment.get(name, match[0])

    return VARIABLE.sub(replacement, value)


def _refuse_open_secrets(file: Path, tree: Tree, faults: Faults) -> None:
    """A secret that stands in the file itself must be for its owner's eyes only."""
    mode = exposed_mode(file)
    if mode is None:
        return
    for key, _ in written_secrets(tree):
        right = f"others can read this file (mode {mode}); chmod 600 it, or take the secret from ${{NAME}}"
        faults.add(key, "(hidden)", right)
