"""Tests of TLC's inputs besides a spec: modules from a search path, our community operators, and JSON values."""

import zipfile
from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from checker.errors import CannotCheck
from checker.tla import tlc
from checker.tla.libraries import COMMUNITY, dependencies, module_texts
from checker.tla.literals import INTEGER_MAX, as_json, corrupted, literal
from checker.tla.tla_value import parse

LAWS = r"""
Max({2, 9, 4}) = 9 /\ Min({4, 2, 9}) = 2 /\ SumSet(1..500) = 125250 /\ Quantify(1..5, LAMBDA x : x > 3) = 2
kSubset(2, 1..3) = {{1, 2}, {1, 3}, {2, 3}} /\ SymDiff({1, 2}, {2, 3}) = {1, 3}
Range(<<5, 5, 6>>) = {5, 6} /\ IsInjective(<<5, 6>>) /\ ~IsInjective(<<5, 5>>)
RestrictDomain(<<5, 6>>, LAMBDA i : i < 2) = <<5>> /\ FoldFunction(LAMBDA x, S : S \cup {x}, {}, <<5, 6>>) = {5, 6}
\A S \in SUBSET (1..3) : ToSet(SetToSeq(S)) = S /\ SetToSortSeq(S, >) = SelectSeq(<<3, 2, 1>>, LAMBDA x : x \in S)
\A s, t \in Short : IsPrefix(s, t) = (\E u \in Short : s \o u = t) /\ IsSuffix(s, t) = (\E u \in Short : u \o s = t)
\A s, t \in Short : IsStrictPrefix(s, t) = (IsPrefix(s, t) /\ s # t) /\ FlattenSeq(<<s, t>>) = s \o t
\A s \in Short : FoldLeft(Append, <<>>, s) = s /\ FoldRight(LAMBDA x, t : Append(t, x), s, <<>>) = Reverse(s)
\A s \in Short \ {<<>>} : Append(Front(s), Last(s)) = s /\ RemoveAt(s, 1) = Tail(s) /\ RemoveAt(s, Len(s)) = Front(s)
Remove(<<1, 2, 1>>, 1) = <<2>> /\ Contains(<<4>>, 4) /\ ~Contains(<<4>>, 1)
SelectInSeq(<<1, 5, 5>>, LAMBDA x : x = 5) = 2 /\ SelectLastInSeq(<<5, 5, 1>>, LAMBDA x : x = 5) = 2
SelectLastInSubSeq(<<5, 1, 5>>, 2, 2, LAMBDA x : x = 5) = 0
FoldBag(BagAdd, <<>>, [a |-> 2, b |-> 1]) = [a |-> 2, b |-> 1]
BagRemove([a |-> 2], "a") = [a |-> 1] /\ BagRemoveAll([a |-> 2], "a") = <<>>
""".strip().splitlines()

AWKWARD = [
    -1,
    INTEGER_MAX,
    True,
    'a"\\\n',
    "é",
    "".join(map(chr, range(128))),
    "(*",
    [],
    [None],
    {},
    {"IF": -1, "a b": 2},
    {"#set": [1]},
    {"#map": []},
]
NAMES = st.text("abZ 1", max_size=3)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-INTEGER_MAX, INTEGER_MAX) | NAMES,
    lambda inner: (
        st.lists(inner) | st.dictionaries(NAMES, inner, min_size=1) | st.fixed_dictionaries({"#set": st.lists(inner)})
    ),
    max_leaves=8,
)


def false_among(folder: Path, extends: str, formulas: Sequence[str], libraries: Sequence[Path]) -> list[str]:
    head = f"---- MODULE Laws ----\nEXTENDS Integers, Sequences, TLC, {extends}\nCONSTANT TraceNull\n"
    short = "Short == UNION {[1..n -> 1..2] : n \\in 0..3}\n"
    (folder / "Laws.tla").write_text(head + short + "".join(f"ASSUME PrintT({each})\n" for each in formulas) + "====\n")
    (folder / "Laws.cfg").write_text("CONSTANT TraceNull = TraceNull\n")
    outcome = tlc.locate().replay(folder / "Laws.tla", libraries, 256, None)
    assert outcome.error is None
    return [formula for formula, value in zip(formulas, outcome.printed, strict=True) if value != "TRUE"]


@pytest.mark.deep
def test_the_community_operators_obey_their_laws(tmp_path: Path) -> None:
    assert false_among(tmp_path, "SequencesExt, FiniteSetsExt, BagsExt, Functions", LAWS, [COMMUNITY]) == []


@pytest.mark.deep
def test_a_module_comes_from_the_first_folder_or_jar_that_has_it(tmp_path: Path) -> None:
    for name, modules in {"one": ["Folds"], "two": ["Folds", "Other"]}.items():
        with zipfile.ZipFile(tmp_path / f"{name}.jar", "w") as jar:
            for module in modules:
                jar.writestr(f"{module}.tla", f'---- MODULE {module} ----\n{module}From == "{name}"\n====\n')
    path = [tmp_path / "one.jar", tmp_path / "two.jar", COMMUNITY]
    assert false_among(tmp_path, "Folds, Other", ['FoldsFrom = "one"', 'OtherFrom = "two"'], path) == []


@pytest.mark.deep
def test_tlc_can_tell_every_value_from_its_corruption(tmp_path: Path) -> None:
    formulas = [f"{literal(value)} # {literal(corrupted(value))}" for value in (None, *AWKWARD)]
    assert false_among(tmp_path, "Naturals", formulas, []) == []


@given(VALUES)
def test_a_json_value_survives_as_a_literal_and_its_corruption_is_another(value: object) -> None:
    assert as_json(parse(literal(value))) == value
    assert literal(corrupted(value)) != literal(value)


@pytest.mark.gate
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_modules_and_configurations_are_read_as_windows_saves_them(tmp_path: Path, encoding: str) -> None:
    (library := tmp_path / "library").mkdir()
    files = {
        tmp_path / "M.tla": '---- MODULE M ----\nEXTENDS L\nInit == x = "é"\nNext == x\' = x\n====\n',
        library / "L.tla": '---- MODULE L ----\nVARIABLE x\nPlain == x # "é"\n====\n',
        tmp_path / "M.cfg": "INIT Init\nNEXT Next\nINVARIANT Plain\n",
    }
    for file, text in files.items():
        file.write_text(text, encoding=encoding, newline="\r\n")
    result = tlc.run(tlc.locate(), tmp_path / "M.tla", tmp_path / "M.cfg", is_short=True, libraries=[library])
    assert (result.violated, result.error) == ("Plain", None)


def test_a_module_in_a_legacy_encoding_is_an_error_only_if_it_is_needed(tmp_path: Path) -> None:
    (tmp_path / "Old.tla").write_text("---- MODULE Old ----\n\\* Gödel\n====\n", encoding="cp1252")
    texts = module_texts([tmp_path]) | {"Alone": "---- MODULE Alone ----", "User": "---- MODULE User ---- EXTENDS Old"}
    assert list(dependencies(texts, "Alone")) == ["Alone"]
    with pytest.raises(CannotCheck, match=r"Old.tla:2: is not UTF-8"):
        dependencies(texts, "User")
