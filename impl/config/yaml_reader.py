"""Parses the server's YAML files strictly, with bounds on memory and time.

PyYAML lets the last of two equal keys win, and a few hundred bytes of nested aliases can expand to billions of values.
Both are therefore checked in the stream of events, before any value is built.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Final

import yaml

DEPTH_MAX: Final = 32
VALUES_MAX: Final = 200_000
"""The maximum number of keys and values in one file. The largest file of credentials has 110,000."""
ALIASED_MAX: Final = 10_000
"""The maximum total number of values to which the aliases in one file may expand."""
SCALAR_CHARS_MAX: Final = 65_536
_LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_RESOLVER: Final = yaml.resolver.Resolver()
_NOT_TEXT: Final = {f"tag:yaml.org,2002:{kind}" for kind in ("bool", "int", "float", "null", "timestamp", "binary")}


class BadYaml(Exception):
    """The text is not valid YAML, or exceeds the limits. The message never quotes the text, which may hold secrets."""


def read_yaml(text: str) -> object:
    """Parse YAML into plain Python values. Raises BadYaml if it is invalid, repeats a key, or exceeds a limit.

    A key may override one that a merge (`<<`) brings in, as YAML specifies.
    """
    try:
        _check(text)
        return yaml.load(text, Loader=_LOADER)
    except (yaml.scanner.ScannerError, yaml.parser.ParserError) as error:
        context = f", {error.context}{_in_line(error.context_mark)}" if error.context else ""
        cause = f"{error.problem}{context}{_odd_spaces(text, error.problem_mark, error.context_mark)}"
        raise BadYaml(f"not valid YAML{_in_line(error.problem_mark)}: {cause}") from None
    except yaml.MarkedYAMLError as error:  # Its text may quote a tag or an alias, which an unquoted secret can be.
        remedy = "write one document, and quote any value that begins with *, &, ! or {"
        raise BadYaml(f"not valid YAML{_in_line(error.problem_mark)}: {remedy}") from None
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, text.find(chr(error.character))) + 1
        raise BadYaml(f"not valid YAML in line {line}: remove the control character") from None
    except (ValueError, LookupError, AttributeError):  # PyYAML raises these for a value that does not fit its tag.
        raise BadYaml("not valid YAML: a date, a number or a value with a tag is malformed; quote it") from None


@dataclass
class _Node:
    """A scalar or a collection, as far as it has been read. `size` and `height` include what its aliases stand for."""

    start: yaml.NodeEvent
    size: int = 1
    height: int = 0
    children: int = 0
    keys: dict[Hashable, str] = field(default_factory=dict)
    """The place of each key of a mapping."""

    def add(self, child: "_Node", event: yaml.Event) -> None:
        """Add a complete child. `event` is the child's last event, or the alias that stands for the child."""
        is_key = isinstance(self.start, yaml.MappingStartEvent) and self.children % 2 == 0
        if is_key and isinstance(child.start, yaml.ScalarEvent) and (mark := event.start_mark):
            place = f"line {mark.line + 1}, column {mark.column + 1}"
            if (first := self.keys.setdefault(_key_of(child.start), place)) != place:
                raise BadYaml(f"the key in {place} repeats the key in {first}; keep only one of them")
        self.children += 1
        self.size += child.size
        self.height = max(self.height, child.height + 1)


def _check(text: str) -> None:
    """Raise BadYaml if a mapping repeats a key, or if the text exceeds a limit."""
    values = aliased = 0
    parents: list[_Node] = []
    anchored: dict[str, _Node] = {}
    for event in yaml.parse(text, Loader=_LOADER):
        line = 0 if event.start_mark is None else event.start_mark.line + 1
        if isinstance(event, yaml.CollectionEndEvent):
            node = parents.pop()
        elif isinstance(event, yaml.AliasEvent):
            node = anchored.get(event.anchor or "", _Node(event))
            if any(node is parent for parent in parents):
                raise BadYaml(f"line {line} has a recursive alias; write the value out")
            if (aliased := aliased + node.size) > ALIASED_MAX:
                raise BadYaml(f"the aliases up to line {line} expand to over {ALIASED_MAX} values; write them out")
        elif isinstance(event, yaml.NodeEvent):
            node = _Node(event, height=int(isinstance(event, yaml.CollectionStartEvent)))
            if (values := values + 1) > VALUES_MAX:
                raise BadYaml(f"the values up to line {line} are more than the limit of {VALUES_MAX:,}")
            if isinstance(event, yaml.ScalarEvent) and len(event.value) > SCALAR_CHARS_MAX:
                raise BadYaml(f"the value in line {line} is longer than the limit of {SCALAR_CHARS_MAX:,} characters")
            if event.anchor is not None:
                anchored[event.anchor] = node
        else:
            continue
        if len(parents) + node.height > DEPTH_MAX:
            raise BadYaml(f"line {line} is nested more than {DEPTH_MAX} levels deep; no setting is")
        if isinstance(event, yaml.CollectionStartEvent):
            parents.append(node)
        elif parents:
            parents[-1].add(node, event)


def _key_of(scalar: yaml.ScalarEvent) -> Hashable:
    """Return the value by which a mapping compares a key. For example, `on` and `true` are the same key."""
    tag = scalar.tag
    if tag is None or tag == "!":
        tag = _RESOLVER.resolve(yaml.ScalarNode, scalar.value, scalar.implicit)  # type: ignore[no-untyped-call]
    if tag not in _NOT_TEXT:
        return scalar.value
    key: Hashable = yaml.constructor.SafeConstructor().construct_object(yaml.ScalarNode(tag, scalar.value))
    return key


def _odd_spaces(text: str, *marks: yaml.Mark | None) -> str:
    """Return advice if a syntax error may come from a character that looks like a space, or else ""."""
    lines = text.split("\n")
    near = "".join(line for mark in marks if mark for line in lines[max(mark.line - 1, 0) : mark.line + 1])
    return "; replace tabs and no-break spaces with plain spaces" if "\t" in near or "\xa0" in near else ""


def _in_line(mark: yaml.Mark | None) -> str:
    return "" if mark is None else f" in line {mark.line + 1}"
