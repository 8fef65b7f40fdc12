"""A plug-in in TOML. Its keys are the attributes and methods of `System`, with templates for code."""

import itertools
import re
import signal
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Literal, cast

import msgspec

from tracegen.core.control import Control
from tracegen.core.errors import HarnessError
from tracegen.core.member_changes import MEMBERSHIP_HOOKS
from tracegen.core.system import Call, Client, Node, System
from tracegen.runner.scenario_file import read_toml
from tracegen.systems.templates import RequestTemplate, Variables, render


class OwnFault(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A custom fault of a TOML plug-in, defined by requests to the leader, or to a random node if there is none.

    Attributes:
        inject: The request that causes the fault.
        evidence: A request that is repeated until its result is true, which shows that the fault took effect.
        repair: An optional request that ends the fault. It is sent even if the other requests fail.
    """

    inject: RequestTemplate
    evidence: RequestTemplate
    repair: RequestTemplate | None = None


class EventPattern(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A rule of a TOML plug-in that converts lines of a node's log into trace events.

    `pattern` is a regular expression to search for in each line. `event` is a Jinja template that must produce a JSON
    object. It can use the pattern's named groups, and `line` for the whole line.
    """

    pattern: str
    event: str = "{{ line }}"

    def __post_init__(self) -> None:
        try:
            re.compile(self.pattern)
        except re.error as error:
            raise ValueError(f"{self.pattern!r} is not a regular expression: {error}") from None


class Attributes(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The keys of a TOML plug-in that set the `System` attribute of the same name. None keeps the default."""

    nodes: tuple[str, ...] | None = None
    helpers: tuple[str, ...] | None = None
    spare_nodes: tuple[str, ...] | None = None
    ports: tuple[str, ...] | None = None
    same_ports: bool | None = None
    workloads: tuple[str, ...] | None = None
    faults: tuple[str, ...] | None = None
    data_files: tuple[str, ...] | None = None
    options: dict[str, str] | None = None
    variable_options: dict[str, tuple[str, ...]] | None = None
    manifest: str | None = None
    image: str | None = None
    fixed_ports: dict[str, int] | None = None
    volume: str | None = None
    running_at: dict[str, str] | None = None
    user: str | None = None
    starts_in_order: bool | None = None
    starts_before_add: bool | None = None
    ready_s: float | None = None


class Declaration(Attributes, frozen=True):
    """The content of a TOML plug-in's file, whose keys docs/verify/systems.md describes.

    `files` maps file names to templates. They are written to a node's home directory before its first start, and again
    when the node is added to the cluster.
    """

    command: tuple[str, ...] = ()
    stop_signal: Literal["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP"] = "SIGTERM"
    environment: dict[str, str] = {}
    files: dict[str, str] = {}
    ready: RequestTemplate | None = None
    set_up: tuple[RequestTemplate, ...] = ()
    operations: dict[str, RequestTemplate] = {}
    leader: RequestTemplate | None = None
    wall_clock_s: RequestTemplate | None = None
    remove_node: RequestTemplate | None = None
    add_node: RequestTemplate | None = None
    members: RequestTemplate | None = None
    version: RequestTemplate | None = None
    events: tuple[EventPattern, ...] = ()
    own_faults: dict[str, OwnFault] = {}


class DeclaredSystem(System):
    """A system plug-in that is defined by a TOML file instead of Python code.

    The constructor raises `HarnessError` if the file is unreadable or invalid.
    """

    def __init__(self, name: str, file: Path, options: Mapping[str, str]) -> None:
        try:
            self.declared = msgspec.convert(read_toml(file), Declaration)
        except msgspec.ValidationError as error:
            raise HarnessError(f"{file}: {error}; docs/verify/systems.md lists the keys") from None
        for key in Attributes.__struct_fields__:
            if (value := getattr(self.declared, key)) is not None:
                setattr(self, key, value)
        super().__init__(name, file.parent, options)
        self._requests = itertools.count()
        self.stop_signal = signal.Signals[self.declared.stop_signal]
        self.image = render(self.image or "", {"options": self.options}) or None
        self.running_at = {node: render(at, {"options": self.options}) for node, at in self.running_at.items()}

    def prepare(self, node: Node) -> None:
        is_joining = node.name in self.membership.added and node.name not in self.membership.in_service
        for name, content in self.declared.files.items():
            if not (node.home / name).exists() or is_joining:
                (node.home / name).write_text(render(content, self._variables(node)), encoding="utf-8")

    def command(self, node: Node) -> Sequence[str]:
        return [render(part, self._variables(node)) for part in self.declared.command]

    def environment(self, node: Node) -> Mapping[str, str]:
        return {name: render(value, self._variables(node)) for name, value in self.declared.environment.items()}

    def is_ready(self, node: Node) -> bool:
        if self.declared.ready is None:
            return super().is_ready(node)
        self.send(self.declared.ready, node)
        return True

    def set_up(self) -> None:
        for request in self.declared.set_up:
            self.send(request, self._serving()[0])

    def client(self, node: Node) -> Client:
        return _DeclaredClient(self, node)

    def leader(self) -> str | None:
        for node in self._serving():
            with suppress(Exception):  # a node that does not answer is not the leader
                if self.declared.leader is not None and self.send(self.declared.leader, node):
                    return node.name
        return None

    def wall_clock_s(self, node: Node) -> float | None:
        request = self.declared.wall_clock_s
        return None if request is None else float(self.send(request, node))

    def remove_node(self, node: Node) -> None:
        self._ask_peer(self.declared.remove_node, node)

    def add_node(self, node: Node) -> None:
        self._ask_peer(self.declared.add_node, node)

    def members(self) -> Collection[str]:
        return cast(list[str], self._ask_peer(self.declared.members))

    @property
    def has_membership_hooks(self) -> bool:
        return all(getattr(self.declared, name) for name in MEMBERSHIP_HOOKS)

    def version(self) -> str | None:
        request = self.declared.version
        return None if request is None else str(self.send(request, self._serving()[0]))

    def event(self, node: Node, line: str) -> Mapping[str, object] | None:
        for each in self.declared.events:
            if found := re.search(each.pattern, line):
                text = render(each.event, {**self._variables(node), "line": line, **found.groupdict()})
                try:
                    return msgspec.json.decode(text, type=dict[str, object])
                except msgspec.DecodeError as error:
                    raise HarnessError(f"{node.log}: the event {text!r} is not a JSON object: {error}") from None
        return None

    @property
    def converts_logs(self) -> bool:
        return super().converts_logs and (bool(self.declared.events) or type(self).event is not DeclaredSystem.event)

    def own_faults(self) -> Mapping[str, Callable[[Control], str]]:
        return {name: partial(self._inject, fault) for name, fault in self.declared.own_faults.items()}

    def send(self, request: RequestTemplate, node: Node, **more: object) -> Any:
        """Execute a templated request against a node, and return the value of its `result` expression.

        The templates can use the standard variables, such as `node` and `options`, and those in `more`.

        Raises:
            Refused: The request certainly had no effect.
            HarnessError: A template is invalid, or its command cannot be run.
            Exception: Any other error means that the outcome is unknown.
        """
        return request.send(node.address, {**self._variables(node), **more})

    def _ask_peer(self, request: RequestTemplate | None, node: Node | None = None) -> Any:
        """Send a request about `node` to the leader, or else to the next node in service, and return its result."""
        assert request is not None
        names, leader = self.membership.in_service, self.leader()
        peer = self.cluster[leader if leader and leader in names else names[next(self._requests) % len(names)]]
        return request.send(peer.address, {**self._variables(node or peer), "peer": peer})

    def _inject(self, fault: OwnFault, control: Control) -> str:
        node = self.cluster[self.leader() or control.draw.choice(self._serving()).name]
        control.hit.add(node.name)
        try:
            self.send(fault.inject, node)
            evidence = control.until("the evidence", lambda: self.send(fault.evidence, node))
            time.sleep(control.for_s)
        finally:
            if fault.repair is not None:
                self.send(fault.repair, node)
        return f"{node.name}: {evidence}"

    def _serving(self) -> list[Node]:
        return [node for name, node in self.cluster.items() if name in self.membership.members]

    def _variables(self, node: Node) -> Variables:
        return {
            "node": node,
            "nodes": self._serving(),
            "cluster": self.cluster,
            "membership": self.membership,
            "options": self.options,
            "folder": self.folder,
            "python": sys.executable,
        }


class _DeclaredClient(Client):
    def __init__(self, system: DeclaredSystem, node: Node) -> None:
        self._system = system
        self._node = node

    def invoke(self, call: Call) -> Any:
        request = self._system.declared.operations.get(call.function)
        if request is None:
            raise HarnessError(f"the workload needs {call.function!r}; add a table [operations.{call.function}]")
        return self._system.send(request, self._node, key=call.key, argument=call.argument)
