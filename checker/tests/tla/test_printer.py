"""SANY reads the printed text of a definition as the tree from which it was printed."""

from pathlib import Path

import pytest

from checker.support.resources import specs
from checker.tla import tla_source, tlc
from checker.tla.expression import canonical
from checker.tla.libraries import dependencies, module_texts

OURS = module_texts(sorted({path.parent for path in specs().rglob("*.tla")}))


def round_trip(texts: dict[str, str], module: str) -> set[str]:
    """Check each definition that can be printed, and return the names of the other visible ones."""
    parser = tlc.locate().parser
    source = tla_source.parse(parser, texts, module)
    originals = {f"Copy{n}__": d for n, name in enumerate(source.levels) if (d := source.copyable(source.named(name)))}
    lines = "\n".join(source.printer.definition(name, each) for name, each in originals.items())
    copies = tla_source.parse(parser, texts | {"C": f"---- MODULE C ----\nEXTENDS {module}\n{lines}\n===="}, "C")
    for name, original in originals.items():
        copy = copies.definitions[name]
        assert canonical(copy.body, copy.parameters) == canonical(original.body, original.parameters), original.name
    return (source.levels.keys() & source.definitions.keys()) - {each.name for each in originals.values()}


@pytest.mark.gate
def test_every_construct_survives_a_round_trip() -> None:
    opaque = round_trip(module_texts([Path(__file__).with_name("syntax")]), "Every")
    assert opaque == {"f", "LetI", "Use", "I!Use", "P(_)!Use", "P(_)!Two"}


@pytest.mark.deep
def test_our_specs_survive_a_round_trip() -> None:
    """Modules that need the generated data of a run, or the library of TLAPS, are left out."""
    generated = {"TraceData": "", "TraceEnds": "", "TLAPS": ""}
    needs = {name: dependencies(OURS | generated, name).keys() - {name} for name in OURS}
    needs = {name: own for name, own in needs.items() if own.isdisjoint(generated)}
    for module in sorted(set(needs).difference(*needs.values())):
        round_trip(OURS, module)
