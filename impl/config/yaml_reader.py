"""Parses the server's YAML files, with bounds on memory and time.

A few hundred bytes of nested aliases can expand to billions of values. The expansion of aliases and the depth of
nesting are therefore checked against limits before any value is built.
"""

from typing import Final

import yaml

DEPTH_MAX: Final = 32
ALIASED_MAX: Final = 10_000
"""The maximum total number of values to which the aliases in one file may expand."""
_LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class BadYaml(Exception):
    """The text is not valid YAML, or exceeds the limits. `reason` never quotes the text, as that may hold secrets."""

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(detail or reason)
        self.reason = reason


def read_yaml(text: str) -> object:
    """Parse YAML into plain Python values. Raises BadYaml if it is invalid, or exceeds the depth or alias limits."""
    try:
        _check(text)
        return yaml.load(text, Loader=_LOADER)
    except yaml.MarkedYAMLError as error:
        line = "" if error.problem_mark is None else f" in line {error.problem_mark.line + 1}"
        raise BadYaml(f"not valid YAML{line}", f"not valid YAML: {' '.join(str(error).split())}") from None
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        raise BadYaml("not valid YAML", f"not valid YAML: {' '.join(str(error).split())}") from None


def _check(text: str) -> None:
    """Check that the text is not nested too deeply, and that its aliases do not expand too far."""
    values = aliased = 0
    open_at: list[tuple[str | None, int]] = []
    """The anchor of each collection that is still open, and the number of values that preceded it."""
    sizes: dict[str | None, int] = {}
    for event in yaml.parse(text, Loader=_LOADER):
        line = 0 if event.start_mark is None else event.start_mark.line + 1
        if isinstance(event, yaml.CollectionEndEvent):
            anchor, before = open_at.pop()
            if anchor is not None:
                sizes[anchor] = values - before
        elif isinstance(event, yaml.AliasEvent):
            if any(anchor == event.anchor for anchor, _ in open_at):
                raise BadYaml(f"line {line} has a recursive alias; write the value out")
            size = sizes.get(event.anchor, 1)
            values += size
            aliased += size
            if aliased > ALIASED_MAX:
                raise BadYaml(f"the aliases up to line {line} expand to over {ALIASED_MAX} values; write them out")
        elif isinstance(event, yaml.NodeEvent):
            values += 1
            if isinstance(event, yaml.CollectionStartEvent):
                open_at.append((event.anchor, values - 1))
            elif event.anchor is not None:
                sizes[event.anchor] = 1
        if len(open_at) > DEPTH_MAX:
            raise BadYaml(f"line {line} is nested more than {DEPTH_MAX} levels deep; no setting is")
