"""Tests of the parsers behind explanations: for TLA+ source, TLC's printed values, and the shapes of values."""

from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.replay.driver import source_of
from checker.tla import expression as ex
from checker.tla import tla_source as source
from checker.tla import tlc
from checker.tla.expression import Level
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
    assert tuple(map(ex.spelling, sample.definitions["Act"].parameters)) == ("a", "b")


def test_a_flat_list_is_taken_apart_into_the_texts_of_its_conjuncts(tmp_path: Path) -> None:
    sample = read(tmp_path)
    conjuncts = {name: tuple(map(sample.text, each.conjuncts)) for name, each in sample.definitions.items()}
    assert conjuncts["Act"] == (
        "a \\in {1, 2}",
        "\\A x \\in b : x > one",
        '"a /\\\\ b" = two \\/ a = 3',
        "one' = a",
        "UNCHANGED <<two, three>>",
    )
    assert conjuncts["Same"] == ("Plain = e", "Act(F(e, 1), {e})")
    assert conjuncts["Nested"] == ("\\/ one = 1 \\/ /\\ one = 2 /\\ two = 2", "three = 3")
    assert conjuncts["Plain"] == ()
    assert [name for name, each in sample.definitions.items() if each.body.has_prime] == ["Act"]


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


def printed(read: source.Source) -> dict[str, str]:
    copyable = (each for name in read.levels if (each := read.copyable(read.named(name))))
    return {each.name: read.printer.binding(each.parameters).text(each.body) for each in copyable}


def test_a_spec_is_read_as_sany_reads_it_whatever_its_layout() -> None:
    read = source.parse(tlc.locate().parser, AWKWARD, "Root")
    assert (read.variables, read.constants) == (("x",), ("N",))
    assert printed(read) == {
        **{"A": "1", "B": "y + z", "Outer": "LET Inner == 2 Other == 3 IN Inner", "f": "[i \\in {1} |-> i]"},
        **{"Ok": "x = N", "Step": "Ok /\\ (x' = x)", "Always": "[]Ok", "P(_)!Ok": "w = N"},
        **{"I!Ok": "(x + 1) = N", "I!Step": "I!Ok /\\ ((x + 1)' = (x + 1))", "I!Always": "[]I!Ok"},
        "Tabs": """(x = "(* no comment") /\\ (ENABLED (x' = 2))""",
    }
    assert read.text(read.definitions["B"].body.operands[1]) == "z"
    assert [read.levels[name] for name in ("f", "Tabs", "P(_)!Step", "I!Always")] == [*Level]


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


def test_a_definition_is_printed_only_with_names_that_mean_the_same_in_the_root() -> None:
    texts = {name: f"---- MODULE {name} ----\n{body}\n====" for name, body in SCOPES.items()}
    read = source.parse(tlc.locate().parser, texts, "Root")
    assert printed(read).items() >= {
        ("Hidden", "x' = 7"),
        ("Outer", "[][Shown]_(x)"),
        ("I!Infix", r"I!\prec(y, 1)"),
        ("J!Fields", r"((y => x) /\ y) \in [v : {0}]"),
    }
    assert printed(read).keys().isdisjoint(("Shown", "I!Local"))
    assert read.variables_behind(read.named("I!Local")) == ["y"], "a tree can be read even if it cannot be printed"


@pytest.mark.deep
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
def test_an_invalid_spec_is_refused_with_its_line_or_a_remedy(body: str, expected: str) -> None:
    with pytest.raises(CannotCheck, match=f"(?s){expected}"):
        source.parse(tlc.locate().parser, {"Bad": f"---- MODULE Bad ----\n{body}\n====\n"}, "Bad")


@pytest.mark.parametrize("manifest_file", [SPECS / "register/manifest.toml"], ids=lambda path: path.parent.name)
def test_every_action_that_replays_is_a_flat_list_with_its_guards_before_its_primes(manifest_file: Path) -> None:
    manifest = manifests.read(manifest_file)
    read = source_of(manifest)
    for kind in manifest.kinds.values():
        waiting = [kind.replay]
        while waiting:
            definition = read.definitions[waiting.pop()]
            assert definition.conjuncts, f"{definition.name} is not a flat list of conjuncts"
            primed = [each.has_prime for each in definition.conjuncts]
            assert primed == sorted(primed), f"{definition.name} has a guard after a prime"
            calls = [each.operator for each in definition.conjuncts if each.operands]
            waiting += [name for name in calls if name in read.definitions and read.definitions[name].body.has_prime]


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
