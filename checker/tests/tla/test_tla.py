"""Tests of the parsers behind explanations: for TLA+ source, TLC's printed values, and the shapes of values."""

from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.replay.driver import source_of
from checker.tla import tla_source as source
from checker.tla import tlc
from checker.tla.sany import Level
from checker.tla.tla_formula import one_line
from checker.tla.tla_value import Function, Set, Text, parse, parse_shape, show
from checker.trace import manifest as manifests

SPECS = Path(__file__).parents[3] / "spec"
MODULE = """---- MODULE Sample ----
EXTENDS Integers,
        Other
(* A comment with x == 1 in it, (* nested *) and done. *)
VARIABLES one,   \\* the first
          two
VARIABLE three
Plain == one + 1
Act(a, b) ==
    /\\ a \\in {1, 2}   \\* why
    /\\ \\A x \\in b :
          x > one
    /\\ "a /\\\\ b" = two \\/ a = 3
    /\\ one' = a
    /\\ UNCHANGED <<two, three>>
F(a, b) == a
Same(e) == /\\ Plain = e
           /\\ Act(F(e, 1), {e})
Nested ==
    /\\ \\/ one = 1
       \\/ /\\ one = 2
          /\\ two = 2
    /\\ three = 3
====
"""


def read(folder: Path) -> source.Source:
    (folder / "Sample.tla").write_text(MODULE)
    (folder / "Other.tla").write_text("---- MODULE Other ----\nVARIABLE four\nElsewhere == TRUE\n====\n")
    return source.read(tlc.locate().parser, [folder], "Sample")


def test_variables_and_definitions_are_found_in_all_modules_that_extend_each_other(tmp_path: Path) -> None:
    sample = read(tmp_path)
    assert sample.variables == ("one", "two", "three", "four")
    assert set(sample.definitions) == {"Plain", "Act", "F", "Same", "Nested", "Elsewhere"}
    assert sample.definitions["Act"].parameters == ("a", "b")


def test_a_flat_list_is_taken_apart_into_the_texts_of_its_conjuncts(tmp_path: Path) -> None:
    definitions = read(tmp_path).definitions
    assert definitions["Act"].conjuncts == (
        "a \\in {1, 2}",
        "\\A x \\in b : x > one",
        '"a /\\\\ b" = two \\/ a = 3',
        "one' = a",
        "UNCHANGED <<two, three>>",
    )
    assert definitions["Same"].conjuncts == ("Plain = e", "Act(F(e, 1), {e})")
    assert definitions["Nested"].conjuncts == ("\\/ one = 1 \\/ /\\ one = 2 /\\ two = 2", "three = 3")
    assert definitions["Plain"].conjuncts == ()
    assert [name for name, each in definitions.items() if each.is_action] == ["Act"]


AWKWARD = {
    "Root": """Prose with Fake == 1 and (* in it.
---- MODULE Root ----
EXTENDS Integers CONSTANT N VARIABLE
x
A == 1  B(y,
          z) == y (* \U0001f600 *) + z
Tabs ==\t/\\ x = "(* no comment"
\t/\\ ENABLED (x' = 2)
Outer == LET Inner == 2
Other == 3 IN Inner
f[i \\in {1}] == i
I == INSTANCE Part WITH v <- x + 1
P(w) == INSTANCE Part WITH v <- w
INSTANCE Part WITH v <- x
====
After == 1
""".replace("\n", "\r\n"),
    "Part": "---- MODULE Part ----\nCONSTANT N VARIABLE v\nOk == v = N\nStep == Ok /\\ v' = v\nAlways == []Ok\n====",
}


def test_a_spec_is_read_as_sany_reads_it_whatever_its_layout() -> None:
    read = source.parse(tlc.locate().parser, AWKWARD, "Root")
    assert (read.variables, read.constants) == (("x",), ("N",))
    assert {name: one_line(each.body) for name, each in read.definitions.items() if name != "Tabs"} == {
        **{"A": "1", "B": "y + z", "Outer": "LET Inner == 2 Other == 3 IN Inner"},
        **{"Ok": "x = N", "Step": "Ok /\\ x' = x", "Always": "[]Ok"},
        **{"I!Ok": "(x + 1) = N", "I!Step": "I!Ok /\\ (x + 1)' = (x + 1)", "I!Always": "[]I!Ok"},
    }
    assert read.definitions["Tabs"].body.startswith('        /\\ x = "(* no comment"\n        /\\ ENABLED')
    formulas = ("f[1] + B(1, 2)", "Tabs", "P(x)!Step", "I!Always", '"Step" = [Step |-> 1].Step')
    assert list(map(read.level_of_names, formulas)) == [*Level, Level.CONSTANT]


SCOPES = {
    "Root": r"""EXTENDS Base
VARIABLE y
Hidden == x' = 7
a \prec b == a # b
I == INSTANCE Part WITH v <- y
J == INSTANCE Part WITH v <- /\ y => x
                             /\ y""",
    "Base": "VARIABLE x\nLOCAL Hidden == x' = 1\nShown == LET Own == Hidden IN Own\nOuter == [][Shown]_x",
    "Part": r"""VARIABLE v
a \prec b == a = b
LOCAL Hidden == v
Infix == v \prec 1
Local == Hidden
Fields == v \in [v : {0}]
Tight == (* 😀 *) TRUE /\v \in {"\"v"}\v""",
}


def test_a_definition_is_kept_only_if_its_text_means_the_same_in_the_root() -> None:
    texts = {name: f"---- MODULE {name} ----\n{body}\n====" for name, body in SCOPES.items()}
    read = source.parse(tlc.locate().parser, texts, "Root")
    assert {name: one_line(each.body) for name, each in read.definitions.items()} == {
        "Hidden": "x' = 7",
        "Outer": "[][Shown]_x",
        "I!Tight": r'TRUE /\y \in {"\"v"}\y',
    }
    assert read.is_action("Shown") and not read.is_action("I!Infix")


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("A == (\n", "at line 4, column 1"),
        ("A == B", "line 2, col 6 .*Unknown operator: `B'"),
        ("EXTENDS Json", "Bad needs the module Json, which is newer than this TLC; run `checker tlc install`"),
        ("EXTENDS Graphs", "Graphs, one of the Community Modules; run `checker tlc install`"),
        ("EXTENDS Mine", "Mine, which was not found; name its folder or jar with --library"),
    ],
)
@pytest.mark.gate
def test_an_invalid_spec_is_refused_with_its_line_or_a_remedy(body: str, expected: str) -> None:
    with pytest.raises(CannotCheck, match=f"(?s){expected}"):
        source.parse(tlc.locate().parser, {"Bad": f"---- MODULE Bad ----\n{body}\n====\n"}, "Bad")


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("a = b", ("a", "=", "b")),
        ("f[x].y >= Max(a, b)", ("f[x].y", ">=", "Max(a, b)")),
        ("a \\notin DOMAIN f", ("a", "\\notin", "DOMAIN f")),
        ("(a = b)", None),
        ("a = b /\\ c", None),
        ("a => b = c", None),
        ("~a = b", None),
        ("\\A x \\in S : x = 1", None),
        ("a = [b EXCEPT ![c] = d]", ("a", "=", "[b EXCEPT ![c] = d]")),
        ("a = b = c", None),
        ('a = "x = y"', ("a", "=", '"x = y"')),
        ("F(a, b)", None),
    ],
)
def test_only_a_single_comparison_is_parsed_as_a_comparison(text: str, parts: tuple[str, str, str] | None) -> None:
    assert source.comparison(text) == parts


@pytest.mark.parametrize(
    ("text", "call"),
    [
        ("F(a, G(b, {c, d}))", ("F", ["a", "G(b, {c, d})"])),
        ("F(a) = G(b)", None),
        ("F(a) + (b)", None),
        ("F", None),
        ("F(<<a, b>>, c)", ("F", ["<<a, b>>", "c"])),
    ],
)
def test_only_a_single_operator_application_is_parsed_as_a_call(text: str, call: tuple[str, list[str]] | None) -> None:
    assert source.call(text) == call


@pytest.mark.parametrize("manifest_file", [SPECS / "register/manifest.toml"], ids=lambda path: path.parent.name)
def test_every_action_that_replays_is_a_flat_list_with_its_guards_before_its_primes(manifest_file: Path) -> None:
    manifest = manifests.read(manifest_file)
    read = source_of(manifest)
    for kind in manifest.kinds.values():
        waiting = [kind.replay]
        while waiting:
            definition = read.definitions[waiting.pop()]
            assert definition.conjuncts, f"{definition.name} is not a flat list of conjuncts"
            primed = [source.has_prime(text) for text in definition.conjuncts]
            assert primed == sorted(primed), f"{definition.name} has a guard after a prime"
            calls = [call[0] for call in map(source.call, definition.conjuncts) if call is not None]
            waiting += [name for name in calls if name in read.definitions and read.definitions[name].is_action]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("-3", -3),
        ("TRUE", True),
        ('"a b"', Text("a b")),
        ("{1, {}}", Set((1, Set(())))),
        ("1..3", Set((1, 2, 3))),
        ("<<1, FALSE>>", Function(((1, 1), (2, False)))),
        ("[a |-> 1, b |-> <<>>]", Function(((Text("a"), 1), (Text("b"), Function(()))))),
        ("(4 :> 1 @@ 5 :> {2})", Function(((4, 1), (5, Set((2,)))))),
        ("model_value", Text("model_value")),
        ("<<1, ", Text("<<1, ")),
    ],
)
def test_values_are_read_as_tlc_prints_them(text: str, value: object) -> None:
    assert parse(text) == value


def test_encoded_numbers_are_decoded_by_their_shape_for_display() -> None:
    named = {"visit": "(who: guest, rooms: {room})"}
    shape = parse_shape("[room -> <visit>]", named)
    value = parse("(7 :> <<[who |-> 1, rooms |-> {2, 3}]>> @@ 8 :> <<>>)")
    assert show(value, shape, lambda domain, number: f"{domain}{number}") == (
        "(room7: <(who: guest1, rooms: {room2, room3})>, room8: <>)"
    )


@pytest.mark.parametrize("text", ["", "{a", "[a b]", "(a, b)", "a b", "[a -> ]"])
def test_a_shape_that_cannot_be_read_is_an_error(text: str) -> None:
    with pytest.raises(CannotCheck, match="the shape"):
        parse_shape(text, {})
