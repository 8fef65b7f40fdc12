r"""Finds what a user's own model has passed without checking, such as an action that is never enabled.

Each finding has a name, such as that of the action. A comment `\* intended: Name` in the configuration accepts it.
"""

import re
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.support.text import read_text
from checker.tla import expression as ex
from checker.tla import temporal, tlc, tlc_config
from checker.tla.actions import Replacements, named_actions
from checker.tla.expression import Expression, Kind, Level
from checker.tla.libraries import without_comments
from checker.tla.marks import Mark
from checker.tla.tla_source import Source

_FORMULAS: Final = ("SPECIFICATION", "INIT", "NEXT", "INVARIANT", "PROPERTY", "POSTCONDITION", "_POSSIBLE", "ALIAS")
_BOUNDS: Final = ("CONSTRAINT", "ACTION_CONSTRAINT", "VIEW", "SYMMETRY")
_CONTRADICTED: Final = re.compile(r"The variable (\w+) was changed while it is specified as UNCHANGED")
_SEEN: Final = Mark("seen")
_REGISTER: Final = 9999
_PROBE: Final = r"""---- MODULE Probe__ ----
EXTENDS {root}, TLC
ASSUME TLCSet({register}, {{{numbers}}})
IsOpen__(number__) == number__ \in TLCGet({register})
Seen__(number__) == TLCSet({register}, TLCGet({register}) \ {{number__}}) /\ {print_seen}
Open__ == IF {is_within} THEN {tests} /\ TLCGet({register}) # {{}} ELSE TRUE
====
"""
"""A module whose invariant reports each condition when it first holds, and ends the search once all have held."""


@dataclass(frozen=True)
class Review:
    """The parsed spec of a model whose main module is `module`, and the text of its configuration."""

    source: Source
    module: Path
    config: str

    @property
    def omitted(self) -> dict[str, str]:
        """The reason for each limit of a search that a correct model may have too, by what it leaves unchecked."""
        omitted = {
            f"states that the {keyword} {name} hides": "it limits the search"
            for keyword in _BOUNDS
            for name in tlc_config.names(self.config, keyword)
        }
        omitted |= dict.fromkeys(self.unused_claims, "the configuration does not use it")
        return omitted | dict.fromkeys(sorted(tlc_config.intended(self.config)), "the configuration says so")

    @cached_property
    def unused_claims(self) -> list[str]:
        """The state predicates and temporal formulas that nothing uses, apart from whole specifications."""
        unused = (self.source.definitions[name] for name in self._unused)
        return [
            each.name
            for each in unused
            if (each.body.level == Level.STATE and not each.parameters)
            or (each.body.level == Level.TEMPORAL and not temporal.split(self.source, each.body))
        ]

    def findings(
        self, tool: tlc.Tool, passed: tlc.TlcResult, libraries: Sequence[Path], heap_mb: int, timeout_s: float
    ) -> tuple[dict[str, str], list[str]]:
        """Return the message of each finding that is not intended, by its name, and notes. This may run TLC again."""
        intended = tlc_config.intended(self.config)
        contradicted = (
            (name, f"an action both changes {name} and has it UNCHANGED, so TLC dropped those steps")
            for name in _CONTRADICTED.findall(" ".join(" ".join(passed.log).split()))
        )
        found = (*contradicted, *self._forgotten_actions(), *self._hidden_variables())
        if findings := {name: message for name, message in found if name not in intended}:
            return findings, []
        try:
            conditions = [each for each in self._conditions() if each[0] not in intended]
            seen = self._seen(tool, [each for _, _, each in conditions], libraries, heap_mb, timeout_s)
        except CannotCheck as error:
            return {}, [f"it is not known whether each action is ever enabled: {str(error).splitlines()[0]}"]
        return {name: message for at, (name, message, _) in enumerate(conditions) if at not in seen}, []

    def _named(self, *keywords: str) -> list[Expression]:
        return [self.source.named(name) for keyword in keywords for name in tlc_config.names(self.config, keyword)]

    @cached_property
    def _configured(self) -> Source:
        return self.source.without(tlc_config.assignments(self.config))

    @cached_property
    def _specification(self) -> temporal.Specification:
        if step := self._named("NEXT"):
            return temporal.Specification(self._named("INIT"), step[0], ())
        whole = self._named("SPECIFICATION")
        return (temporal.split(self._configured, whole[0]) if whole else None) or temporal.Specification((), None, ())

    @cached_property
    def _unused(self) -> list[str]:
        """The visible definitions that neither the configuration nor another definition mentions, apart from WF."""
        mentions = [each for each in self.source.walk() if each.kind == Kind.DEFINITION]
        fair = {id(each.operands[1]) for each in self.source.walk() if each.operator in ("$WF", "$SF")}
        used = {ex.spelling(each.name) for each in mentions if id(each) not in fair}
        used.update(each.name for each in self._named(*_FORMULAS, *_BOUNDS))
        used.update(*tlc_config.replacements(self.config).items())
        return [name for name in self.source.definitions if name.isidentifier() and name not in used]

    def _forgotten_actions(self) -> Iterator[tuple[str, str]]:
        """Yield each unused action that gives a value to all variables, and has a step that Next may lack."""
        source, step = self.source, self._specification.next
        if step is None:
            return
        taken = source.used_by([*step.names(Kind.DEFINITION), *tlc_config.replacements(self.config).values()])
        modules = {source.definitions[name].module for name in taken}
        elsewhere = self._words_of_other_models()
        for name in self._unused:
            definition = source.definitions[name]
            if definition.body.level != Level.ACTION or definition.module not in modules or name in elsewhere:
                continue
            primed = (each for each in source.behind(definition.body) if each.operator in (ex.PRIME, ex.UNCHANGED))
            is_complete = set(source.variables_behind(step)) <= set(source.variables_behind(*primed))
            is_group = all(each.formula.operator in taken for each in named_actions(source, definition.body))
            if is_complete and not is_group:
                yield name, f"the action {name} is defined, but the next-state relation does not use it"

    def _words_of_other_models(self) -> set[str]:
        """Return the words of the folder's configurations, and of its modules that build on this spec."""
        words = set[str]()
        for file in (*self.module.parent.glob("*.cfg"), *self.module.parent.glob("*.tla")):
            with suppress(CannotCheck):  # the file is no part of this model
                own = set(re.findall(r"\w+", without_comments(read_text(file))))
                if file.suffix == ".cfg" or (file.stem not in self.source.texts and own & self.source.texts.keys()):
                    words |= own
        return words

    def _hidden_variables(self) -> Iterator[tuple[str, str]]:
        """Yield each variable that the VIEW omits, although a guard, an invariant or a viewed variable reads it."""
        source, step, view = self.source, self._specification.next, self._named("VIEW")
        if not view or step is None:
            return
        viewed, read = source.variables_behind(*view), self._named("INVARIANT")
        for each in source.behind(step):
            if each.is_action and each.operator in (ex.AND, ex.IF):
                read += (operand for operand in each.operands if not operand.is_action)
            elif each.operator in ("=", "\\in") and each.operands[0].operator == ex.PRIME:
                read += each.operands[1:] if each.operands[0].operands[0].name in viewed else ()
        for name in source.variables_behind(*read):
            if name not in viewed:
                yield name, f"the VIEW omits {name}, which an action or an invariant reads, so TLC can miss states"

    def _conditions(self) -> Iterator[tuple[str, str, Expression]]:
        """Yield each state predicate that must hold somewhere, after the name and the message of its finding."""
        source, specification = self._configured, self._specification
        actions = named_actions(source, specification.next) if specification.next else []
        # PlusCal adds Terminating to algorithms that never end, too.
        for name in dict.fromkeys(a.name for a in actions if a.formula.kind == Kind.DEFINITION):
            if ex.spelling(name) != "Terminating":
                enabled = ex.any_of(ex.built_in("ENABLED", each.closed) for each in actions if each.name == name)
                message = f"the action {name} is never enabled under these constants and constraints"
                yield name, message, enabled
        for formula in self._named("PROPERTY") if specification.init else ():
            premises = (_premise(part.formula) for part in temporal.parts(source, formula))
            for premise in filter(None, premises):
                message = (
                    f"the PROPERTY {formula.name} has the form P => F, which concerns only the initial states, and P "
                    "is false in all of them; write P ~> Q or [](P => F)"
                )
                yield formula.name, message, ex.all_of([*specification.init, premise])

    def _seen(
        self, tool: tlc.Tool, conditions: Sequence[Expression], libraries: Sequence[Path], heap_mb: int, limit_s: float
    ) -> set[int]:
        """Return the indexes of the conditions that hold in some state. Raises CannotCheck if TLC cannot tell."""
        if not conditions:
            return set()
        if name := Replacements(self.source, self.module.stem, self.config).misapplied_in(ex.all_of(conditions)):
            raise CannotCheck(f"the configuration replaces {name} inside an INSTANCE")
        operand = self.source.printer.operand
        text = _PROBE.format(
            root=self.module.stem,
            register=_REGISTER,
            numbers=", ".join(map(str, range(len(conditions)))),
            print_seen=_SEEN.print("number__"),
            # TLC evaluates an invariant also in the states that a constraint excludes.
            is_within=operand(ex.all_of(self._named("CONSTRAINT"))),
            tests=" /\\ ".join(
                f"(IF IsOpen__({at}) /\\ {operand(each)} THEN Seen__({at}) ELSE TRUE)"
                for at, each in enumerate(conditions)
            ),
        )
        config = tlc_config.without(self.config, "INVARIANT", "PROPERTY", "POSTCONDITION", "_POSSIBLE", "ALIAS")
        with tempfile.TemporaryDirectory(prefix="probe-") as scratch:
            (file := Path(scratch, "Probe__.tla")).write_text(text, encoding="utf-8")
            file.with_suffix(".cfg").write_text(f"{config}INVARIANT Open__\n", encoding="utf-8")
            result = tool.replay(file, libraries, heap_mb, limit_s)
        seen = {number for number, _ in _SEEN.found_in(result.printed)}
        if result.error and len(seen) < len(conditions):
            raise CannotCheck(result.error)
        return seen


def _premise(formula: Expression) -> Expression | None:
    r"""Return the state predicate P of a temporal formula `P => F`. A `\A` around the formula becomes an `\E`."""
    if formula.operator == ex.FOR_ALL and (inner := _premise(formula.operands[0])):
        return ex.built_in(ex.EXISTS, inner, bounds=formula.bounds)
    is_temporal = formula.operator == "=>" and formula.level == Level.TEMPORAL
    return formula.operands[0] if is_temporal and formula.operands[0].level == Level.STATE else None
