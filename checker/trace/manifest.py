"""The manifest: all that the checker knows about a spec and the traces that it checks.

A manifest is a TOML file next to the spec's modules; docs/reference/manifests.md lists its keys. It names the trace
module, the field to split a run by, how each field of each event becomes a TLA+ value, what may cause what, and how to
corrupt a trace so that it must be refused. This module reads and validates it. Nothing else in the checker knows any
protocol.
"""

import dataclasses
import inspect
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import combinations
from pathlib import Path
from typing import Any, Final, Literal, cast, get_args, get_origin

import msgspec

from checker.errors import CannotCheck
from checker.support.text import TOML_CHARS_MAX, read_text, read_toml
from checker.tla import tlc_config
from checker.trace import spec_files
from checker.trace.log_section import Log
from checker.trace.mapping import (
    Conjuncts,
    Field,
    MappedStep,
    Observed,
    Order,
    Selector,
    Spec,
    Transition,
    Unlogged,
    Where,
)
from checker.trace.slots import HashName
from checker.verdict.scope import Release, Scope, SpecScope

DomainType = Literal["symbol", "int", "rank", "pair", "enum", "set", "list", "bool", "node", "value"]
ParamDefault = Literal["all", "first", "majority", "none"]
GENERATED_MODULE: Final = "TraceDriver"
ANY_COUNT: Final = range(2**31)
_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_]*")
_CUMULATIVE: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "": {"required_actions": ()},
    "spec.": {"invariants": ("unchecked",), "properties": ("unchecked",), "unchecked": ("invariants", "properties")},
}
"""The lists to which `extends` adds, by table. Each has the lists with which a manifest takes out an inherited name."""


class Domain(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The type of an event's field, which decides how logged values become TLA+ values.

    `type` is one of:

    - symbol: Any text, numbered separately in each trace. Null is 0. If `sorted` is true, the numbers follow the order
      of the texts.
    - int: A non-negative integer, unchanged.
    - rank: An integer, replaced by its rank among the trace's values. Null is 0.
    - pair: [round, node], as a number that is ordered by round and then by node. Null is 0, and round 0 of node i is i.
    - enum: One of the strings in `values`.
    - set: A set of nodes.
    - list: A sequence of non-negative integers.
    - bool: A Boolean.
    - node: A node.
    - value: Any JSON value (checker/tla/literals.py). If `sets` is true, arrays become sets.

    Two options make large integers fit into TLC's 32 bits. If `period` is set, an int or an item of a list that equals
    q * period + r becomes q * 10**7 + r. If `saturates` is true, an int that is too large becomes the largest that
    fits. Saturation suits a number that a client chose, and that the spec only compares with numbers that do fit.
    """

    type: DomainType
    sorted: bool = False
    values: tuple[str, ...] = ()
    sets: bool = False
    period: int = 0
    saturates: bool = False


BUILT_IN: Mapping[str, Domain] = {
    "int": Domain("int"),
    "bool": Domain("bool"),
    "node": Domain("node"),
    "set": Domain("set"),
    "list": Domain("list"),
    "value": Domain("value"),
}


class Canary(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A field of one kind of event that the checker corrupts on purpose, to show that the spec refuses wrong traces.

    Choose a field for which any value other than the logged one must be refused.
    """

    event: str
    field: str


class Param(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A constant that has its own value in the trace of each key, such as the key's replicas.

    The value comes from the trace's first event that has a field of the same name. If there is no such event, `default`
    selects all nodes, the first node, the size of a majority, or null.
    """

    domain: str
    default: ParamDefault


class StartEvent(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The event that must be on the first line of every trace file.

    The event's field `version_field` must have the value `version`, or one of the `earlier` versions that the manifest
    also describes. Its field `nodes_field`, if given, lists the system's nodes. The fields in `agreed` must be the same
    in all files. If they differ, the traces are from several systems, or from nodes that disagree about their system.
    """

    event: str
    version_field: str
    version: int
    nodes_field: str | None = None
    agreed: tuple[str, ...] = ()
    earlier: tuple[int, ...] = ()


class Enabled(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An expression that shows, in the explanation of a refused event, what the node could have done instead.

    `of` is TLA+, and is evaluated in the state before the event, with `n` as the event's node. `shape` describes the
    type of the result, so that its numbers can be shown as logged values.
    """

    of: str
    shape: str


@dataclass(frozen=True, slots=True)
class Causes:
    """The rules on which earlier events one kind of event must or may name as its causes.

    Attributes:
        carries: The allowed kinds of causes. Each maps fields of the event to the fields of the cause that they must
            equal.
        by_kind: The value that a field of the event must have, by the field's name and then by the kind of cause.
        count: The allowed numbers of causes, unless `each` or `parts` is given.
        each: A field with a set of nodes. The event must have exactly one cause on each of these nodes.
        once: Whether two events of this kind are forbidden to name the same cause.
        parts: Named groups of kinds. The event must have exactly one cause from each group.
        when: A field of the event for some of the groups. Such a group has a cause only if its field is set.
        own: The kinds of causes that must be on the event's own node.
        any_kind: Whether kinds that are not in `carries` are allowed as causes too.
    """

    carries: Mapping[str, Mapping[str, str]]
    by_kind: Mapping[str, Mapping[str, str | bool]]
    count: range = range(1)
    each: str | None = None
    once: bool = False
    parts: Mapping[str, frozenset[str]] = dataclasses.field(default_factory=dict)
    when: Mapping[str, str] = dataclasses.field(default_factory=dict)
    own: frozenset[str] = frozenset()
    any_kind: bool = False


class Everywhere(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings for a kind of event that applies to many keys, and is replayed in the trace of each of them.

    `slots` names the event's field that lists the affected slots. If that field is null, the event applies to all keys.
    The slot of a key is the `hash` of its UTF-8 bytes, modulo the number in the field that `total` names. If the
    regular expression `hash_tag` is found in a key, only its group is hashed.

    If `replaces_params` is true, these events supply the values that the replay would otherwise take from `[param]`.
    """

    slots: str
    total: str
    hash: HashName
    replaces_params: bool = False
    hash_tag: str = ""

    def __post_init__(self) -> None:
        try:
            re.compile(self.hash_tag)
        except re.error as error:
            raise ValueError(f"hash_tag is {self.hash_tag!r}, which is no regular expression: {error}") from error


@dataclass(frozen=True, slots=True)
class EventKind:
    """A manifest's description of one kind of event: how to read it, how to replay it, and what may cause it.

    Attributes:
        replay: The name of the TLA+ operator that replays such an event.
        fields: The name of each field's domain, by the field's name.
        branches: The enum and bool fields that distinguish the branches of the action, for coverage.
        sources: The location of each field in a logged record.
        opens: The kinds that, after a node's restart, may occur for a key only after an event of this kind.
        everywhere: The settings for an event that has no key and applies to all keys, or None for an ordinary event.
        opens_as: Another kind, which this kind can replace as the opening event after a restart.
    """

    name: str
    replay: str
    fields: Mapping[str, str]
    causes: Causes
    branches: tuple[str, ...]
    sources: Mapping[str, Field]
    selector: Selector
    transition: Transition
    opens: tuple[str, ...] = ()
    everywhere: Everywhere | None = None
    opens_as: str | None = None


class Durable(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The fields that number the durable events of each disk, so that a missing or duplicated event is detected.

    `number` names the field that counts 1, 2, 3 and so on. `by` names the field that identifies the disk.
    """

    number: str
    by: str


class SetBy(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A rule that a field is null, 0 or false until its key has had an event of one of the given `kinds`.

    If a run is checked in pieces, a field that is set earlier reveals that part of the key's past is unknown. If `own`
    is true, the setting event must be on the same node. The rule does not apply to the kinds of events in `exempt`.
    """

    kinds: tuple[str, ...]
    own: bool = False
    exempt: tuple[str, ...] = ()


class Checkpointing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings for checking a long run in consecutive pieces, with a checkpoint after each piece.

    `prune` names the variables that grow with a key's history, and whose old entries may be dropped. Each must be a
    function. An entry may be read only by events that have its index in a field, and that index must also occur in the
    event's causes or in another variable.

    `set_by` has a rule for each field that can reveal that part of a key's past is unknown.

    Set `reads_ahead` if the trace module may need later events to accept an earlier one. A key's events in a piece are
    then replayed either completely or not at all. See checker/trace/piece.py.
    """

    prune: tuple[str, ...] = ()
    set_by: dict[str, SetBy] = {}
    reads_ahead: bool = False


class Refinement(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The evidence that a hand-written trace module allows only behaviours of `specification`.

    The evidence is needed because the replay does not evaluate the specification's Next. The checker makes sure that
    the trace module begins with the operator `init`, and changes the specification's variables only by the operators in
    `actions`.

    `model` is the path of a TLC configuration, relative to the manifest. That model applies `init` and each of
    `actions` to all arguments, and has `specification` as a PROPERTY. If `model` is omitted, `init` and `actions` must
    be omitted too. The operators are then those that Init and Next allow with any arguments.
    """

    specification: str
    init: str = ""
    actions: tuple[str, ...] = ()
    model: str = ""

    def __post_init__(self) -> None:
        if not bool(self.init) == bool(self.actions) == bool(self.model):
            raise ValueError("give all of init, actions and model, or none of them")


@dataclass(frozen=True, slots=True)
class Manifest:
    """A validated manifest: the file that maps the events of a system's traces to the actions of a TLA+ spec.

    docs/reference/manifests.md describes all keys of the file.

    Attributes:
        split_by: The field whose values, the keys, split a run into independent traces. None if there is only one
            trace.
        history: The name of the consistency model for the clients' history, if any. It is "" if a history is left
            unchecked on purpose. Only that model reads `history_options`.
        explore: The module that searches onward from the ends of traces, if any (checker/replay/explore.py).
        state: The shape, or type, of each variable of the spec (checker/tla/tla_value.py), for explanations and
            checkpoints.
        shapes: The named shapes that other shapes may refer to.
        enabled: The expressions that show in an explanation what a node could have done instead.
        named_nodes: Whether TLC sees the nodes' names instead of the numbers 1, 2, 3 and so on.
        branching: Whether the action of an event may leave the spec a choice.
        vary_fields: Whether an accepted run is replayed with altered values, to find fields without effect
            (checker/replay/unconstrained.py).
        tlc_jar: The jar whose parser reads the modules, or None for the default.
        also: The manifests of other specs that check the same traces.
        assumptions: A sentence for each fact that the spec's promises need and that no trace can show, by its name.
        required_actions: The actions of the spec without which a run gets no verdict.
        has_default_order: Whether the manifest has no [order].
        silent_nodes: Whether a node may have an empty log, or none.
    """

    path: Path
    name: str
    modules: Path
    trace_module: str
    split_by: str | None
    domains: Mapping[str, Domain]
    kinds: Mapping[str, EventKind]
    ignored: frozenset[str]
    start: StartEvent | None
    stop: str | None
    durable: Durable | None
    params: Mapping[str, Param]
    canaries: tuple[Canary, ...]
    history: str | None
    history_options: Mapping[str, Any]
    explore: str | None
    state: Mapping[str, str]
    shapes: Mapping[str, str]
    enabled: Mapping[str, Enabled]
    libraries: tuple[Path, ...]
    log: Log | None
    order: Order
    spec: Spec | None
    named_nodes: bool
    branching: bool
    vary_fields: bool
    tlc_jar: Path | None = None
    also: "tuple[Manifest, ...]" = ()
    checkpoint: Checkpointing | None = None
    refines: tuple[Refinement, ...] = ()
    assumptions: Mapping[str, str] = dataclasses.field(default_factory=dict)
    required_actions: tuple[str, ...] = ()
    silent_nodes: bool = False
    has_default_order: bool = False
    unlogged: Unlogged | None = None

    @property
    def leaves_choices(self) -> bool:
        """Whether the same events, in the same order, may fit several behaviours of the spec."""
        return bool(self.branching or self.unlogged or any(kind.transition.steps[1:] for kind in self.kinds.values()))

    @property
    def has_unlogged_steps(self) -> bool:
        """Whether TLC may guess steps that no event stands for."""
        return bool(self.unlogged) or any(step.repeat for kind in self.kinds.values() for step in kind.transition.steps)

    @property
    def may_search(self) -> bool:
        """Whether a run may need the search for a behaviour (checker/replay/search.py)."""
        return self.spec is not None and (self.leaves_choices or self.order.by == "clock")

    @property
    def search_path(self) -> tuple[Path, ...]:
        return self.modules, *self.libraries

    def scope(self, release: Release) -> Scope:
        """Return the scope of a result other than a verdict. It names only the spec and the release of TLC."""
        return Scope([release], [SpecScope(self.name, (), {}, covers_specification=False)])

    @property
    def has_values(self) -> bool:
        """Whether events may pass arbitrary JSON values to TLC, which then needs a constant for null."""
        used = (self.domains[name] for kind in self.kinds.values() for name in kind.fields.values())
        return self.spec is not None or any(domain.type == "value" for domain in used)

    @property
    def model_values(self) -> tuple[str, ...]:
        return self.spec.model_values if self.spec else ()

    @property
    def trace_config(self) -> Path:
        return self.file(f"{self.trace_module}.cfg")

    @property
    def spec_config(self) -> Path | None:
        """The TLC configuration beside the module of [spec], or None if there is none."""
        path = self.file(f"{self.spec.module}.tla").with_suffix(".cfg") if self.spec else None
        return path if path and path.is_file() else None

    def file(self, name: str) -> Path:
        """Return the path of the first file called `name`, such as "Spec.tla", on the manifest's search path.

        If there is no such file, the result is the path that it would have in the manifest's folder of modules.
        """
        return next((folder / name for folder in self.search_path if (folder / name).is_file()), self.modules / name)


_CausesFile = dict[str, bool | int | str | list[str | int] | dict[str, str | list[str] | dict[str, str | bool]]]


class _KindFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    replay: str | None = None
    action: Conjuncts | None = None
    steps: tuple[str | MappedStep, ...] = ()
    snapshot: dict[str, str] = {}
    observed: Observed = "after"
    names: tuple[str, ...] = ()
    where: Where = {}
    joins: tuple[str, ...] = ()
    join_by: str | None = None
    fields: dict[str, str | Field] = {}
    causes: _CausesFile | None = None
    branches: tuple[str, ...] = ()
    opens: tuple[str, ...] = ()
    everywhere: Everywhere | None = None
    opens_as: str | None = None


class _File(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    name: str
    event: dict[str, _KindFile]
    canary: tuple[Canary, ...] = ()
    trace_module: str | None = None
    spec: Spec | None = None
    split_by: str | None = None
    default: bool = False
    extends: str | None = None
    also: tuple[str, ...] = ()
    modules: str = "."
    libraries: tuple[str, ...] = ()
    log: Log | None = None
    order: Order | None = None
    unlogged: Unlogged | None = None
    nodes: Literal["names", "numbers"] | None = None
    branching: bool = False
    vary_fields: bool = True
    fields: dict[str, str | Field] = {}
    schema: str | None = None
    ignored: tuple[str, ...] = ()
    start: StartEvent | None = None
    stop: str | None = None
    durable: Durable | None = None
    domain: dict[str, Domain] = {}
    param: dict[str, Param] = {}
    history: str | None = None
    history_options: dict[str, Any] = {}
    explore: str | None = None
    refines: tuple[Refinement, ...] = ()
    assumptions: dict[str, str] = {}
    required_actions: tuple[str, ...] = ()
    silent_nodes: bool = False
    checkpoint: Checkpointing | bool = False
    state: dict[str, str] = {}
    shape: dict[str, str] = {}
    enabled: dict[str, Enabled] = {}


def in_folder(specs: Path) -> list[Path]:
    """Return the sorted paths of the manifests in a directory of specs: `*.toml` and `*/manifest.toml`.

    The files mutants.toml, survivors.toml, waivers.toml and *.waivers.toml are left out.
    """
    others = ("mutants", "survivors", "waivers")
    beside = (path for path in specs.glob("*.toml") if path.stem.rpartition(".")[2] not in others)
    return sorted((*beside, *specs.glob("*/manifest.toml")))


def find() -> Path:
    """Return the path of the only manifest in ./spec or, if there are several, of the one marked as the default.

    This manifest is used if neither the command line nor the run names one. Raises CannotCheck if there is no manifest,
    or if the choice is ambiguous.
    """
    found = in_folder(Path("spec"))
    if len(found) > 1:
        found = [path for path in found if path.is_file() and _tree(path).get("default")] or found
    if len(found) == 1:
        return found[0]
    if found:
        names = ", ".join(str(path) for path in found)
        raise CannotCheck(f"there are several manifests ({names}); name one with --manifest")
    raise CannotCheck("there is no manifest in ./spec; name one with --manifest")


def recognise(specs: Path, first_event: Mapping[str, object], has_any: Callable[[set[str]], bool]) -> Path | None:
    """Return the manifest in `specs` that some traces belong to, or None if they are the traces of another system.

    Traces belong to the default manifest if they begin with its start event, including the first `agreed` field. A
    manifest that extends the default is preferred if it replays events of the traces that the default would ignore.
    `has_any` tells whether the traces have an event of one of the given kinds.
    """
    trees = {path.resolve(): _tree(path) for path in in_folder(specs)}
    if (default := next((read(path) for path, tree in trees.items() if tree.get("default")), None)) is None:
        return None
    start = default.start
    if not (start and start.agreed and first_event.get("event") == start.event and start.agreed[0] in first_event):
        return None
    for path in trees:
        if extends(path, default.path) and has_any(read(path).kinds.keys() & default.ignored):
            return path
    return default.path


def extends(path: Path, base: Path) -> bool:
    """Return whether the manifest in `path` extends the one in `base`. Raises CannotCheck if it cannot be read."""
    return (own := base_of(path)) is not None and own.resolve() == base.resolve()


def base_of(path: Path) -> Path | None:
    """Return the path of the manifest that the one in `path` extends, or None. Raises CannotCheck."""
    return path.parent / base if isinstance(base := _tree(path).get("extends"), str) else None


def default_start(specs: Path) -> StartEvent | None:
    """Return the first event, with the versions of the format, of the default manifest in `specs`, or None."""
    start = next((tree.get("start") for tree in map(_tree, in_folder(specs)) if tree.get("default")), None)
    return msgspec.convert(start, StartEvent) if start else None


@lru_cache(maxsize=64)
def _parsed(path: Path, text: str) -> Mapping[str, object]:
    """Parse a file once for each text, because `recognise` reads every installed manifest for each run."""
    return read_toml(path)


def _tree(path: Path) -> Mapping[str, object]:
    if not path.exists():
        raise CannotCheck(f"{path}: cannot be read (No such file or directory); name a manifest with --manifest")
    return _parsed(path, read_text(path, TOML_CHARS_MAX))


def _merged(base: Mapping[str, object], own: Mapping[str, object], prefix: str = "") -> dict[str, object]:
    """Return `base` overridden by `own`. Nested tables are merged key by key, and most other values are replaced.

    The lists in `_CUMULATIVE` are joined, so that no check of the base is lost unless `spec.unchecked` names it.
    """
    merged = dict(base)
    for key, opposites in _CUMULATIVE.get(prefix, {}).items():
        if isinstance(inherited := base.get(key), list):
            dropped = [name for each in map(own.get, opposites) if isinstance(each, list) for name in each]
            merged[key] = [name for name in inherited if name not in dropped]
    for key, value in own.items():
        before = merged.get(key)
        if isinstance(before, dict) and isinstance(value, dict):
            merged[key] = _merged(before, value, f"{prefix}{key}.")
        elif key in _CUMULATIVE.get(prefix, {}) and isinstance(before, list) and isinstance(value, list):
            merged[key] = before + [name for name in value if name not in before]
        else:
            merged[key] = value
    return merged


def read(path: Path, libraries: Sequence[Path] = (), tlc_jar: Path | None = None) -> Manifest:
    """Read and validate a manifest file, including the manifests that it names in `extends` and `also`.

    Args:
        libraries: Folders and jars to search for TLA+ modules before the manifest's own libraries.
        tlc_jar: The jar whose parser is to read the modules, or None for the default.

    Raises:
        CannotCheck: The file is unreadable or invalid. The message has a line for each key that is wrong.
    """
    tree = _tree(path)
    if base := base_of(path):
        if further := base_of(base):
            raise CannotCheck(f"{path}: extends {base}, which itself extends {further}; only one level is supported")
        tree = _merged(_tree(base), tree)
    _raise_any(path, _type_errors(tree))
    file = msgspec.convert(tree, _File)
    if (file.spec is None) == (file.trace_module is None):
        raise CannotCheck(f"{path}: give either trace_module, or [spec] to have the trace module generated")
    if file.refines and file.spec is not None:
        raise CannotCheck(f"{path}: refines needs trace_module; with [spec], give spec.specification")
    errors: list[str] = []
    domains = {**BUILT_IN, **file.domain}
    kinds = {name: _kind(name, kind, file, errors) for name, kind in file.event.items()}
    manifest = Manifest(
        path=path,
        name=file.name,
        modules=path.parent / file.modules,
        trace_module=file.trace_module or GENERATED_MODULE,
        split_by=file.split_by,
        domains=domains,
        kinds=kinds,
        ignored=_ignored(file),
        start=file.start,
        stop=file.stop,
        durable=file.durable,
        params=file.param,
        canaries=file.canary,
        history=file.history,
        history_options=file.history_options,
        explore=file.explore,
        refines=file.refines,
        assumptions=file.assumptions,
        required_actions=file.required_actions,
        silent_nodes=file.silent_nodes,
        has_default_order="order" not in tree,
        checkpoint=Checkpointing() if file.checkpoint is True else file.checkpoint or None,
        state=file.state,
        shapes=file.shape,
        enabled=file.enabled,
        libraries=(*libraries, *(path.parent / library for library in file.libraries)),
        tlc_jar=tlc_jar,
        log=file.log and file.log.with_defaults(),
        order=file.order or _default_order(file),
        spec=file.spec,
        vary_fields=file.vary_fields,
        named_nodes=file.nodes == "names" if file.nodes else file.spec is not None,
        branching=file.branching,
        unlogged=file.unlogged,
    )
    _raise_any(path, (*errors, *_errors_of(manifest)))
    manifest = _with_spec_config(manifest)
    module = file.spec.module if file.spec else manifest.trace_module
    _raise_any(path, spec_files.shadowed(module, manifest.search_path))
    if (spec := manifest.spec) and not spec.invariants and "invariants" not in cast(dict[str, Any], tree["spec"]):
        _raise_any(path, spec_files.unused_invariants(spec, manifest.search_path))
    return _beside(manifest, [read(path.parent / other, libraries, tlc_jar) for other in file.also])


def _with_spec_config(manifest: Manifest) -> Manifest:
    """Return a manifest that also checks the invariants and properties of the configuration beside its spec."""
    spec, path = manifest.spec, manifest.spec_config
    if spec is None or path is None:
        return manifest
    config = read_text(path)

    def joined(own: tuple[str, ...], keyword: str) -> tuple[str, ...]:
        try:
            names = tlc_config.names(config, keyword)
        except CannotCheck as error:
            raise CannotCheck(f"{path}: {error}") from error
        return tuple(dict.fromkeys((*own, *(name for name in names if name not in spec.unchecked))))

    invariants, properties = joined(spec.invariants, "INVARIANT"), joined(spec.properties, "PROPERTY")
    return dataclasses.replace(
        manifest, spec=msgspec.structs.replace(spec, invariants=invariants, properties=properties)
    )


def _beside(main: Manifest, others: Sequence[Manifest]) -> Manifest:
    """Return `main` with `others` attached as `also`. Manifests that read the same files ignore each other's events."""
    separate = [each for each in others if each.log != main.log]
    others = [each for each in others if each.log == main.log]
    kinds = main.ignored.union(main.kinds, *(other.kinds for other in others))

    def ignored(each: Manifest) -> frozenset[str]:
        # In a log, the name of a kind is also that of the records which the kind's `where` does not select.
        return kinds.difference(each.kinds) | (each.ignored if each.log else frozenset())

    also = (dataclasses.replace(each, ignored=ignored(each), stop=main.stop) for each in others)
    return dataclasses.replace(main, ignored=ignored(main), also=(*also, *separate))


def json_schema() -> dict[str, Any]:
    """Return the JSON Schema of a manifest file, with which editors can complete and validate manifests."""
    schema = msgspec.json.schema(_File)
    for definition in schema["$defs"].values():
        if "description" in definition:  # a docstring, which keeps its indentation before Python 3.13
            definition["description"] = inspect.cleandoc(definition["description"])
    return schema


def _raise_any(path: Path, errors: Iterable[str]) -> None:
    if lines := [f"{path}: {error}" for error in errors]:
        raise CannotCheck("\n".join(lines))


def _type_errors(tree: Mapping[str, object]) -> Iterator[str]:
    """Yield a message for each missing, unknown or mistyped key of a manifest.

    msgspec stops at the first error, so each key, and each entry of a table of tables, is converted separately.
    """
    fields = {field.name: field for field in msgspec.structs.fields(_File)}
    yield from (f"missing required field `{key}`" for key, each in fields.items() if each.required and key not in tree)
    for key, value in tree.items():
        if key not in fields:
            yield f"unknown field `{key}`" + (_home(key) or f"; use {', '.join(fields)}")
            continue
        wanted, entries = fields[key].type, {key: value}
        if get_origin(wanted) is dict and isinstance(value, dict):
            wanted, entries = get_args(wanted)[1], {f"{key}.{name}": entry for name, entry in value.items()}
        for place, entry in entries.items():
            try:
                msgspec.convert(entry, wanted)
            except msgspec.ValidationError as error:
                unknown = re.search(r"unknown field `(\w+)`", str(error))
                yield f"{place}: {error}{_home(unknown[1]) if unknown else ''}"


def _home(key: str) -> str:
    """Return the end of a message that says in which table a misplaced key belongs, or "" if no table has the key."""
    tables: dict[str, type[msgspec.Struct]] = {
        "in [spec]": Spec,
        "above the first table": _File,
        "in [log]": Log,
        "in [order]": Order,
    }
    tables |= {"in [event.<Kind>]": _KindFile}
    homes = [place for place, table in tables.items() if key in table.__struct_fields__]
    return f"; this key belongs {' or '.join(homes)}" if homes else ""


def _ignored(file: _File) -> frozenset[str]:
    bounds = (file.start.event if file.start else None, file.stop)
    return frozenset((*file.ignored, *(event for event in bounds if event is not None)))


def _default_order(file: _File) -> Order:
    if file.log is None:
        return Order("cause")
    if file.log.format == "history":
        return Order("clock", "invoke_us", "return_us")
    return Order("clock", "start", "end" if file.spec else None) if file.log.format == "otlp" else Order("line")


def _kind(name: str, kind: _KindFile, file: _File, errors: list[str]) -> EventKind:
    given = [key for key in ("replay", "action", "steps", "snapshot") if getattr(kind, key)]
    if file.spec is None and given != ["replay"]:
        errors.append(f"event.{name}: with trace_module, give `replay`; action, steps and snapshot need [spec]")
    if file.spec is not None and (kind.replay or len(given) > 1):
        errors.append(f"event.{name}: has {' and '.join(given)}; with [spec], give one of action, steps and snapshot")
    sources = {key: Field(each) if isinstance(each, str) else each for key, each in (file.fields | kind.fields).items()}
    steps = (
        [MappedStep(kind.action)]
        if kind.action
        else [MappedStep(each) if isinstance(each, str) else each for each in kind.steps]
    )
    unspecified: _CausesFile = {"any": file.spec is not None or file.log is not None}
    return EventKind(
        name=name,
        replay=kind.replay or f"Replay_{name}",
        fields={key: source.domain for key, source in sources.items()},
        causes=_causes(name, unspecified if kind.causes is None else kind.causes, errors),
        branches=kind.branches,
        sources=sources,
        selector=Selector(kind.names or (name,), kind.where, kind.joins, kind.join_by),
        transition=Transition(tuple(steps), kind.observed, kind.snapshot),
        opens=kind.opens,
        everywhere=kind.everywhere,
        opens_as=kind.opens_as,
    )


def _count(value: object) -> range:
    """Convert a `count` setting, a number or [least, most], to a range.

    The range is empty if the setting is invalid.
    """
    match value:
        case int():
            return range(value, value + 1)
        case [int(least), int(most)]:
            return range(least, most + 1)
        case _:
            return range(0)


def _causes(name: str, given: _CausesFile, errors: list[str]) -> Causes:
    carries: dict[str, Mapping[str, str]] = {}
    by_kind: dict[str, Mapping[str, str | bool]] = {}
    parts: dict[str, frozenset[str]] = {}
    when: dict[str, str] = {}
    own: frozenset[str] = frozenset()
    count, each, once = ANY_COUNT if given.get("any") else range(1), None, False
    any_kind = False
    for key, value in given.items():
        if key == "once" and isinstance(value, bool):
            once = value
        elif key == "any" and isinstance(value, bool):
            any_kind = value
        elif key == "count":
            if not (count := _count(value)):
                errors.append(f"event.{name}.causes.count is {value!r}; give a number, or [least, most]")
        elif key == "each" and isinstance(value, str):
            each = value
        elif key == "by_kind" and isinstance(value, dict):
            by_kind = {field: values for field, values in value.items() if isinstance(values, dict)}
        elif key == "parts" and isinstance(value, dict):
            parts = {part: frozenset(kinds) for part, kinds in value.items() if isinstance(kinds, list)}
        elif key == "when" and isinstance(value, dict):
            when = {part: field for part, field in value.items() if isinstance(field, str)}
        elif key == "own" and isinstance(value, list):
            own = frozenset(map(str, value))
        elif isinstance(value, list):
            carries[key] = {field: field for field in map(str, value)}
        elif isinstance(value, dict):
            carries[key] = {field: other for field, other in value.items() if isinstance(other, str)}
        else:
            errors.append(
                f"event.{name}.causes.{key} is {value!r}; give count, each, any, parts, when, own, once, by_kind or "
                "a kind with its equal fields"
            )
    return Causes(carries, by_kind, count, each, once, parts, when, own, any_kind)


def _errors_of(manifest: Manifest) -> Iterator[str]:
    """Yield a message for each error that types cannot catch, such as an undefined name or conflicting keys."""
    yield from _name_errors(manifest)
    yield from _log_errors(manifest)
    yield from _spec_errors(manifest)
    yield from _checkpoint_errors(manifest)
    for kind in manifest.kinds.values():
        yield from _field_errors(manifest, kind)


def _name_errors(manifest: Manifest) -> Iterator[str]:
    for kind in manifest.kinds.values():
        yield from _kind_errors(manifest, kind)
    for canary in manifest.canaries:
        if canary.event in manifest.kinds and canary.field == "node":
            continue
        if canary.event not in manifest.kinds or canary.field not in manifest.kinds[canary.event].fields:
            yield f"canary: there is no field {canary.field!r} of an event {canary.event!r}"
        elif _type_of(manifest, manifest.kinds[canary.event], canary.field) in ("set", "list"):
            yield (f"canary: {canary.field!r} has several values at once; choose a field with a single value")
    for name, param in manifest.params.items():
        if param.domain not in manifest.domains:
            yield f"param.{name}: there is no domain {param.domain!r}; declare it"
    module = manifest.file(f"{manifest.trace_module}.tla")
    for file in (module, manifest.trace_config) if manifest.spec is None else ():
        if not file.is_file():
            yield f"trace_module is {manifest.trace_module!r}, but there is no {file}"
    for suffix in (".tla", ".cfg") if manifest.explore is not None else ():
        file = manifest.file(f"{manifest.explore}{suffix}")
        if not file.is_file():
            yield f"explore is {manifest.explore!r}, but there is no {file}"


def _kind_errors(manifest: Manifest, kind: EventKind) -> Iterator[str]:
    for field, domain in kind.fields.items():
        if domain not in manifest.domains:
            yield f"event.{kind.name}.fields.{field}: there is no domain {domain!r}; declare it"
    for field in kind.branches:
        if _type_of(manifest, kind, field) not in ("enum", "bool"):
            yield f"event.{kind.name}.branches: {field!r} is not an enum or bool field of the event"
    if kind.causes.each is not None and _type_of(manifest, kind, kind.causes.each) != "set":
        yield (f"event.{kind.name}.causes.each: {kind.causes.each!r} is not a set field of the event")
    for cause, pairs in kind.causes.carries.items():
        if cause not in manifest.kinds:
            yield f"event.{kind.name}.causes: there is no event {cause!r}"
            continue
        for own, other in pairs.items():
            if own not in {"node", *kind.fields} or other not in {"node", *manifest.kinds[cause].fields}:
                yield (
                    f"event.{kind.name}.causes.{cause}: {own!r} must be a field of {kind.name} and "
                    f"{other!r} one of {cause}"
                )
    for own, values in kind.causes.by_kind.items():
        if own not in kind.fields or not values.keys() <= kind.causes.carries.keys():
            yield (
                f"event.{kind.name}.causes.by_kind: {own!r} must be a field of {kind.name}, with a value "
                f"for kinds that may be its cause: {', '.join(kind.causes.carries) or 'none'}"
            )
    named = kind.causes.own.union(*kind.causes.parts.values())
    if not named <= kind.causes.carries.keys():
        yield (
            f"event.{kind.name}.causes: {', '.join(sorted(named - kind.causes.carries.keys()))} may be no "
            "cause of it; name the kind with its equal fields"
        )
    for part, field in kind.causes.when.items():
        if part not in kind.causes.parts or field not in kind.fields:
            yield (f"event.{kind.name}.causes.when: {part!r} must be one of parts and {field!r} a field of {kind.name}")
    for opened in kind.opens:
        if opened not in manifest.kinds or opened == kind.name:
            yield f"event.{kind.name}.opens: there is no other event {opened!r}"
    if kind.opens_as is not None and not (kind.opens_as in manifest.kinds and manifest.kinds[kind.opens_as].opens):
        yield f"event.{kind.name}.opens_as: {kind.opens_as!r} is not an event that opens others"


def _type_of(manifest: Manifest, kind: EventKind, field: str) -> DomainType | None:
    domain = manifest.domains.get(kind.fields.get(field, ""))
    return domain.type if domain else None


def _field_errors(manifest: Manifest, kind: EventKind) -> Iterator[str]:
    if not _NAME.fullmatch(kind.name):
        yield f"event.{kind.name}: is not a TLA+ name; rename it, and put the log's name into `names`"
    for name, source in kind.sources.items():
        if not _NAME.fullmatch(name) or name in ("node", "event"):
            yield f"event.{kind.name}.fields.{name}: is reserved or not a TLA+ name; rename it, and use `from`"
        if source.optional and _type_of(manifest, kind, name) != "value":
            yield f"event.{kind.name}.fields.{name}: only a domain of type value can be optional; give a default"


def _log_errors(manifest: Manifest) -> Iterator[str]:
    log, order = manifest.log, manifest.order
    if (order.by in ("field", "clock")) != (order.field is not None):
        yield f'order: by = "{order.by}" {"takes no" if order.field else "needs a"} field'
    if order.has_intervals and (order.by != "clock" or manifest.spec is None):
        yield 'order: end, uncertainty and late need by = "clock", and [spec] in place of trace_module'
    for name in order.late.keys() - manifest.kinds.keys() if isinstance(order.late, dict) else ():
        yield f"order.late: there is no event {name!r}"
    if order.by == "line" and log is None:
        yield 'order: by = "line" needs [log], because traces have a file for each node'
    for kind in manifest.kinds.values():
        if log is None and (kind.selector.names != (kind.name,) or kind.selector.where or kind.selector.joins):
            yield f"event.{kind.name}: names, where and joins need [log]"
        if log is not None and (kind.opens or kind.everywhere):
            yield f"event.{kind.name}: opens and everywhere cannot be used with [log]"
    if log is None:
        return
    for earlier, later in combinations(manifest.kinds.values(), 2):
        first, second = earlier.selector, later.selector
        if set(second.names) <= set(first.names) and first.where.items() <= second.where.items():
            yield f"event.{later.name}: event.{earlier.name} takes all its records; put it first, or correct `where`"
    yield from log.errors()
    if log.format == "history" and manifest.history is not None:
        yield 'history: this manifest checks the history itself, because log.format is "history"; remove the key'
    if manifest.start or manifest.stop or manifest.durable:
        yield "log: start, stop and durable are for the checker's own trace format; remove them"


def _checkpoint_errors(manifest: Manifest) -> Iterator[str]:
    if (rules := manifest.checkpoint) is None:
        return
    if manifest.spec or manifest.log or manifest.has_values or not manifest.split_by:
        yield "checkpoint: needs trace_module and split_by, and neither [log] nor a domain of type value"
    yield from (f"checkpoint.prune: {name!r} is not in [state]" for name in rules.prune if name not in manifest.state)
    for field, setters in rules.set_by.items():
        for kind in {*setters.kinds, *setters.exempt} - manifest.kinds.keys():
            yield f"checkpoint.set_by.{field}: there is no event {kind!r}"


def _spec_errors(manifest: Manifest) -> Iterator[str]:
    spec, kinds = manifest.spec, manifest.kinds.values()
    if spec is None:
        if manifest.unlogged:
            yield "unlogged: needs [spec]; a trace module takes such steps itself, with branching = true"
        return
    yield from (f"spec.initial: there is no event {name!r}" for name in spec.initial if name not in manifest.kinds)
    if spec.initial and not spec.init and not any(kind.transition.snapshot for kind in manifest.kinds.values()):
        yield "spec.initial: nothing would check these events; read them in spec.init, or give them a snapshot"
    for name in spec.model_values:
        if not _NAME.fullmatch(name) or name in manifest.kinds:
            yield f"spec.model_values: {name!r} is a kind of event or not a TLA+ name; leave it a string"
    for name in sorted({*spec.invariants, *spec.properties}.intersection(spec.unchecked)):
        yield f"spec.unchecked: {name!r} is also in spec.invariants or spec.properties; remove it from one list"
    for name in spec.observe:
        if not any(name in kind.fields for kind in kinds):
            yield f"spec.observe: no event has a field {name!r}"
    for kind in kinds:
        steps = kind.transition.steps
        if steps and steps[-1].repeat is not None:
            yield f"event.{kind.name}.steps: the last step completes the event, so it cannot repeat"
        if kind.transition.snapshot and manifest.params:
            yield f"event.{kind.name}.snapshot: segments would disagree about [param]; use spec.constants"
