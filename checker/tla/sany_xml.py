"""Converts the XML that SANY exports (sany.xsd in the jar) into the trees of checker/tla/expression.py.

SANY represents a member of an instance as the original body inside a list of substitutions. Here the substitutions are
applied, and a definition that the body uses becomes the member of the same instance, so that `Ok` turns into `I!Ok`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from dataclasses import replace as replace_field
from decimal import Decimal
from typing import Final
from xml.etree.ElementTree import Element

import msgspec
from msgspec.structs import replace

from checker.tla import expression as ex
from checker.tla.expression import Bound, Definition, Expression, Kind, Level, Span

_DECLARED: Final = {"2": Kind.CONSTANT, "3": Kind.VARIABLE}
_SYNONYMS: Final = {
    "$ConjList": ex.AND,
    "$DisjList": ex.OR,
    "$NonRecursiveFcnSpec": "$FcnConstructor",
    **{f"${how}{what}": f"${what}" for how in ("Bounded", "Unbounded") for what in ("Exists", "Forall", "Choose")},
}
_PARAMETERS: Final = "params/leibnizparam/FormalParamNodeRef"


class Module(msgspec.Struct, frozen=True):
    """A TLA+ module, with all that it gets by EXTENDS and INSTANCE.

    Attributes:
        modules: The names of all modules that it needs, each after those that it imports.
        definitions: The visible definitions, and all others that they use.
        visible: The names of the definitions that can be written in the module, in the order of their source.
        facts: The names of theorems and assumptions.
    """

    modules: tuple[str, ...]
    variables: dict[str, Span]
    constants: dict[str, Span]
    definitions: dict[str, Definition]
    visible: tuple[str, ...]
    assumptions: tuple[Expression, ...]
    facts: tuple[str, ...]


def read_module(xml: Element, root: str) -> Module:
    """Return the module named `root` of SANY's export."""
    return _Reader(xml, root).module()


@dataclass(frozen=True, slots=True)
class _Context:
    """The surroundings of an expression.

    Attributes:
        instances: The INSTANCE statements through which the expression is reached, outermost first.
        values: The expression that they substitute for each declaration.
        parameters: The bound names that are free in those expressions.
        local: The definitions of the enclosing LETs.
    """

    instances: tuple[Span, ...] = ()
    values: Mapping[Element, Expression] = field(default_factory=dict)
    parameters: tuple[str, ...] = ()
    local: frozenset[Element] = frozenset()


class _Reader:
    def __init__(self, xml: Element, root: str) -> None:
        self._nodes = {entry.findtext("UID"): entry[1] for entry in xml.iterfind("context/entry")}
        self._modules = {_name(each): each for each in self._referred(xml, "ModuleNodeRef")}
        self._root = self._modules[root]
        self._instance_of = {
            parameter: _name(instance)
            for module in self._modules.values()
            for instance in module.iterfind("InstanceNode")
            for parameter in self._referred(instance, "params/FormalParamNodeRef")
        }
        visible = sorted(self._referred(self._root, "UserDefinedOpKindRef"), key=_span)
        self._visible = {each: self._visible_name(each) for each in visible}
        self._by_origin = {  # of several names for one definition, the shortest wins
            self._origin(each, _Context()): each
            for each in sorted(visible, key=lambda each: -len(_name(each)))
            if self._visible[each] == _name(each)
        }
        self._invisible: dict[tuple[Element, tuple[Span, ...]], str] = {}
        self._definitions: dict[str, Definition] = {}

    def module(self) -> Module:
        for node, name in self._visible.items():
            self._definitions[name] = self._definition(name, node, _Context())
        assumed = (each for each in self._nodes.values() if each.tag == "AssumeNode")
        assumptions = tuple(self._expression(_body(each), _Context()) for each in assumed)
        declared: dict[Kind, dict[str, Span]] = {Kind.VARIABLE: {}, Kind.CONSTANT: {}}
        for each in self._referred(self._root, "OpDeclNodeRef"):
            declared[_DECLARED[_text(each, "kind")]][_name(each)] = _span(each)
        variables, constants = declared.values()
        visible = tuple(self._visible.values())
        facts = tuple(_name(each) for each in self._nodes.values() if each.tag.startswith(("TheoremDef", "AssumeDef")))
        return Module(tuple(self._modules), variables, constants, self._definitions, visible, assumptions, facts)

    def _referred(self, parent: Element, path: str) -> Iterator[Element]:
        return (self._nodes[reference.findtext("UID")] for reference in parent.iterfind(path))

    def _visible_name(self, definition: Element) -> str:
        owners = [self._instance_of.get(each) for each in self._referred(definition, _PARAMETERS)]
        *instances, name = _name(definition).split("!")
        heads = (f"{each}({', '.join('_' * owners.count(each))})" if each in owners else each for each in instances)
        return "!".join([*heads, name])

    def _origin(self, definition: Element, context: _Context) -> tuple[Span, ...]:
        """Return what identifies the meaning of a definition: the instances that affect it, and then its body."""
        instances, body = context.instances, _body(definition)
        while body.tag == "SubstInNode":
            instances, body = (*instances, _span(body)), _body(body)
        module = self._modules.get(_span(body).module)
        has_declarations = module is None or module.find("OpDeclNodeRef") is not None or module is self._root
        return (*(instances if has_declarations else ()), _span(body))

    def _definition(self, name: str, node: Element, context: _Context, leading: tuple[str, ...] = ()) -> Definition:
        parameters = list(self._referred(node, _PARAMETERS))
        return Definition(
            name,
            (*leading, *map(_bound_name, parameters)),
            (*(0 for _ in leading), *map(_arity, parameters)),
            self._expression(_body(node), context),
            self._origin(node, context)[-1].module,
            node.find("recursive") is not None,
        )

    def _expression(self, node: Element, context: _Context) -> Expression:
        match node.tag:
            case "OpApplNode":
                return self._application(node, context)
            case "OpArgNode":
                [operator] = self._referred(node, "argument/*")
                names = [f"p#argument{number}" for number in range(_arity(operator))]
                call = _located(node, Kind.BUILT_IN, "", *map(ex.bound_name, names))
                return ex.as_operator(names, self._resolved(operator, call, context))
            case "LetInNode":
                local = list(self._referred(node, "opDefs/UserDefinedOpKindRef"))
                context = replace_field(context, local=context.local.union(local))
                let = _located(node, Kind.BUILT_IN, ex.LET, self._expression(_body(node), context))
                let = replace(let, definitions=tuple(self._definition(_bound_name(d), d, context) for d in local))
                return ex.levelled(let) if context.instances else let
            case "SubstInNode" | "APSubstInNode":
                return self._expression(_body(node), self._inside(node, context))
            case "LabelNode":
                return self._expression(_body(node), context)
            case _:
                return _leaf(node)

    def _inside(self, instance: Element, context: _Context) -> _Context:
        values = {
            next(self._referred(each, "OpDeclNodeRef")): self._expression(each[1], context)
            for each in instance.iterfind("substs/*")
        }
        free = set(context.parameters).union(*(each.free_names for each in values.values()))
        return _Context((*context.instances, _span(instance)), {**context.values, **values}, tuple(sorted(free)))

    def _application(self, node: Element, context: _Context) -> Expression:
        [operator] = self._referred(node, "operator/*")
        operands = [self._expression(each, context) for each in node.iterfind("operands/*")]
        if _name(operator) == "$Nop":  # the name of a subexpression, such as Op!1
            return operands[0]
        if _name(operator) in (ex.AND, ex.OR) and (first := operands[0]).operator == _name(operator):
            span = _span(node)
            if first.span and (first.span.line, first.span.column) == (span.line, span.column):  # not in parentheses
                operands[:1] = first.operands
        call = replace(_located(node, Kind.BUILT_IN, "", *operands), bounds=tuple(self._bounds(node, context)))
        if _name(operator) == "$UnboundedChoose" and len(call.bounds) > 1:
            call = replace(call, bounds=(Bound(tuple(call.binds), is_tuple=True),))
        resolved = self._resolved(operator, call, context)
        return ex.levelled(resolved) if context.instances else resolved

    def _bounds(self, node: Element, context: _Context) -> Iterator[Bound]:
        for bound in node.iterfind("boundSymbols/*"):
            names = tuple(map(_bound_name, self._referred(bound, "FormalParamNodeRef")))
            members = self._expression(bound[-1], context) if bound.tag == "bound" else None
            if bound.find("tuple") is None:
                yield from (Bound((name,), members) for name in names)
            else:
                yield Bound(names, members, is_tuple=True)

    def _resolved(self, operator: Element, call: Expression, context: _Context) -> Expression:
        """Return `call`, which has no name yet, as an application of `operator`."""
        name = _name(operator)
        if operator in context.values:
            return replace(ex.applied(context.values[operator], call.operands), span=call.span)
        if operator.tag == "FormalParamNode" or operator in context.local:
            return replace(call, kind=Kind.BOUND, name=_bound_name(operator))
        match operator.tag:
            case "BuiltInKind":
                return replace(call, name=_SYNONYMS.get(name, name))
            case "OpDeclNode":
                return replace(call, kind=_DECLARED[_text(operator, "kind")], name=name)
            case "UserDefinedOpKind" if name == ex.LAMBDA:
                own = self._definition(name, operator, context)
                return ex.applied(ex.as_operator(own.parameters, own.body), call.operands)
            case "UserDefinedOpKind":
                return self._call(operator, replace(call, kind=Kind.DEFINITION), context)
            case _:  # the name of a theorem or of an assumption
                return self._expression(_body(operator), context)

    def _call(self, definition: Element, call: Expression, context: _Context) -> Expression:
        is_direct = definition in self._visible and not context.instances
        visible = definition if is_direct else self._by_origin.get(self._origin(definition, context))
        if visible is not None and _arity(visible) == len(call.operands):
            return replace(call, name=self._visible[visible], level=max(call.level, _level(visible)))
        key = (definition, context.instances)
        if key not in self._invisible:
            name = self._invisible[key] = f"{_name(definition)}#{len(self._invisible)}"
            self._definitions[name] = self._definition(name, definition, context, context.parameters)
        name = self._invisible[key]
        level = max(call.level, self._definitions[name].body.level) if name in self._definitions else call.level
        return replace(call, name=name, operands=(*map(ex.bound_name, context.parameters), *call.operands), level=level)


def _leaf(node: Element) -> Expression:
    """Return a literal, `@` or OTHER. An unknown node becomes a built-in operator that the printer refuses."""
    match node.tag:
        case "NumeralNode":
            return _located(node, Kind.NUMBER, _text(node, "IntValue"))
        case "DecimalNode":
            number = Decimal(f"{_text(node, 'mantissa')}e{_text(node, 'exponent')}")
            return _located(node, Kind.NUMBER, f"{number:f}")
        case "StringNode" if node.find("location") is None:
            return ex.built_in("OTHER")
        case "StringNode":
            text, span = node.findtext("StringValue") or "", _span(node)
            has_quotes = span.last_column - span.column >= len(text)
            return _located(node, Kind.STRING if has_quotes else Kind.FIELD, text)
        case _:
            return _located(node, Kind.BUILT_IN, "@" if node.tag == "AtNode" else f"${node.tag}")


def _located(node: Element, kind: Kind, name: str, *operands: Expression) -> Expression:
    return Expression(kind, name, operands, _level(node), _span(node))


def _bound_name(node: Element) -> str:
    """TLA+ forbids shadowing within a module, so the module is enough to tell nested names apart."""
    return f"{_name(node)}#{_text(node, 'location/filename')}"


def _body(node: Element) -> Element:
    body = node.find("body")
    return node[-1] if body is None else body[0]


def _span(node: Element) -> Span:
    location = node.find("location")
    if location is None:
        return Span("", 0, 0, 0, 0)
    (column, last_column), (line, last_line) = ([int(end.text or 0) for end in axis] for axis in location[:2])
    return Span(_text(location, "filename"), line, column, last_line, last_column)


def _level(node: Element) -> Level:
    return Level(int(_text(node, "level") or 0))


def _arity(node: Element) -> int:
    return int(_text(node, "arity"))


def _name(node: Element) -> str:
    return _text(node, "uniquename")


def _text(node: Element, path: str) -> str:
    return (node.findtext(path) or "").strip()
