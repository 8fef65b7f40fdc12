"""A configuration is read as TLC reads it, and is refused if TLC would refuse it or read only a part of it."""

import json
import random
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from checker.errors import CannotCheck
from checker.tests.tla.model_config import GETTERS
from checker.tla import tlc, tlc_config
from checker.tla.features import Features

NAMES: Final = ("A", "Inv", "x_1", "_y", "1st", "WF", "IF", "Invariant", "INITIAL")
BLANKS: Final = (" ", "\n", "\t", "\r\n", "\r", " \\* INIT; é\n", "\\* (*\r", '(* a; (* "→ *) \\* *)', "(**)")
VALUES: Final = ("0", "2147483647", '"a b"', '""', r'"\"(*"', '"\\\\* é;"', "TRUE", "m1", "INIT")
SLIPS: Final[tuple[str, ...]] = (
    *";,.:'\"`?@#$%&*+-/<=>\\^_|~!()[]{}\f\x1a\xa0\ufeff\u200b“←é",
    *("(*", "*)", "\\*", "//", "<-", "==", "====", "----", "<<", "WF_", "1", "99999999999", "\\h1", "\n", " ", ""),
    *(" INIT ", " NEXT ", " CONSTANT ", " INVARIANT ", " TYPE ", " A "),
)
LAST: Final = "Last"


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ("INIT I;\nINVARIANT A", r"1: TLC cannot read ';' \(semicolon\)"),
        ("INVARIANT\r\n\xa0A", r"2: TLC cannot read .* \(no-break space\)"),
        ("INIT I\n\ufeffINVARIANT A", r"2: .*byte-order mark"),
        ("INIT I\n(* (* *)\nINVARIANT A", "2: this comment is never closed"),
        ('CONSTANT S = "a\nINVARIANT A', "1: this string is not closed"),
        (r'CONSTANT S = "C:\data" INVARIANT A', "1: .*unknown escape"),
        ("INIT I\nINVARIENT A", "2: expected a keyword, such as INVARIANT, but found 'INVARIENT'"),
        ("CONSTANT N = 1\nINVARIENT A", "2: expected = or <- after INVARIENT"),
        ("INVARIANT A, B", "1: expected a name after INVARIANT, but found ','"),
        ("INVARIANT A TYPE B", "1: .*TYPE for a keyword"),
        ("NEXT A\nNEXT B", "2: NEXT is also in line 1"),
        ("SPECIFICATION S\nINIT I", "2: TLC takes either"),
        ("CONSTANT N = 1\nCONSTANT N <- M", "2: N has another value in line 1"),
        ("CONSTANT N = -1", "1: expected a natural number"),
        ("CONSTANT N = " + "{" * 5000, "1: sets are nested deeper"),
        ("CONSTANT N = " + "9" * 5000, "1: expected a number up to"),
        ("CHECK_DEADLOCK false", "1: expected TRUE or FALSE"),
        ("INIT I NEXT\n\n", "1: expected a name after NEXT, but found the end of the file"),
    ],
    ids=lambda text: ascii(text[:30]),
)
def test_a_slip_is_refused_with_its_file_its_line_and_its_cause(config: str, message: str) -> None:
    with pytest.raises(CannotCheck, match=f"^M.cfg:{message}"):
        Features().adapted(config, "M.cfg")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_values_are_not_taken_for_keywords_or_assignments(tmp_path: Path, encoding: str) -> None:
    written = 'CONSTANTS P = {INIT,"a = b"} Nat <- [M]Few I!X <- Y F(1,2) = 3\r\nINVARIANTS A\r\nINVARIANT B \\* C'
    (tmp_path / "M.cfg").write_bytes(written.encode(encoding))
    config = tlc_config.read(tmp_path / "M.cfg")
    assert tlc_config.names(config, "INVARIANT") == ("A", "B") and not tlc_config.names(config, "INIT")
    assert tlc_config.replacements(config) == {"Nat": "Few", "I!X": "Y"}
    assert tlc_config.assigned(config) == {"P", "F"} and tlc_config.strings(config) == {"a = b"}
    assert tlc_config.assignments(config)["P"] == '= {INIT, "a = b"}'
    assert reading("".join(keyword + body + "\n" for keyword, body in tlc_config.sections(config))) == reading(config)


def test_a_configuration_that_is_adapted_keeps_its_lines() -> None:
    config = 'INVARIANT A\nALIAS Show PROPERTY B\nCONSTANT S = "ALIAS x" CHECK_DEADLOCK\nFALSE\nINIT I'
    adapted = Features(missing_keywords=("ALIAS",)).adapted(config, "")
    lines = list(map(str.strip, adapted.splitlines()))
    assert lines == ["INVARIANT A", "PROPERTY B", 'CONSTANT S = "ALIAS x"', "", "INIT I"]


def reading(config: str) -> dict[str, Any]:
    return {
        "names": {keyword: list(tlc_config.names(config, keyword)) for keyword in GETTERS},
        "constants": sorted(map(list, set(tlc_config.constants(config)))),
        "deadlock": tlc_config.check_deadlock(config) is not False,
    }


def readings_of_tlc(tool: tlc.Tool, files: Sequence[Path]) -> list[Any]:
    command = [sys.executable, "-m", "checker.tests.tla.model_config", tool.java, tool.jar, *files]
    ended = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=True, timeout=600)
    return list(map(json.loads, ended.stdout.splitlines()))


def value(rng: random.Random) -> list[str]:
    if rng.random() < 0.7:
        return [rng.choice(VALUES)]
    return ["{", *[word for _ in range(rng.randrange(3)) for word in (",", *value(rng))][1:], "}"]


def assignment(rng: random.Random, name: str) -> list[str]:
    module = rng.choice([[], [], ["[", "M", "]"]])
    if rng.random() < 0.5:
        return [*rng.choice([[name], ["I", "!", name]]), "<-", *module, rng.choice(NAMES)]
    return [name, *rng.choice([[], ["(", *value(rng), ",", "1", ")"]]), "=", *module, *value(rng)]


def generated(rng: random.Random, features: Features) -> str:
    """Return a valid configuration, with only the keywords that a release of TLC knows."""
    single = [*rng.choice([["SPECIFICATION"], ["INIT", "NEXT"]]), "VIEW", "SYMMETRY", "ALIAS", "_PERIODIC"]
    lists = ["INVARIANT", "INVARIANTS", "PROPERTY", "PROPERTIES", "CONSTRAINTS", "ACTION_CONSTRAINT", "POSTCONDITION"]
    constants = [word for name in rng.sample(NAMES, 3) for word in assignment(rng, name)]
    sections = [
        *([keyword, rng.choice(NAMES)] for keyword in single),
        *([keyword, *rng.sample(NAMES, rng.randrange(3))] for keyword in lists),
        ["CHECK_DEADLOCK", rng.choice(["TRUE", "FALSE"])],
        ["CONSTANT", rng.choice(["\\o", "++", "(+)", "<=", "\\prec"]), "<-", "A"],
    ]
    chosen = [*rng.sample([each for each in sections if each[0] not in features.missing_keywords], 4)]
    chosen.insert(rng.randrange(5), ["CONSTANTS", *constants])
    return "".join(word + rng.choice(BLANKS) for section in chosen for word in section)


def with_slip(rng: random.Random, config: str) -> str:
    at = rng.randrange(len(config))
    return config[:at] + rng.choice(SLIPS) + config[at + rng.choice([0, 0, 1, 5]) :]


def has_only_words(found: dict[str, Any]) -> bool:
    """TLC's reader takes any token for a name, and fails only later, when it finds no such definition."""
    words = [name for names in found["names"].values() for name in names]
    for name, arguments, sign, module, right in found["constants"]:
        values = re.sub(r'"(?:[^"\\]|\\.)*"|\b\d+\b|{}', "v", f"{arguments[1:-1] or 'v'}, {right}")
        words += [*name.split("!"), module or "M"]
        words += re.sub("[{}]", "", values).split(", ") if sign == "=" else [right]
    return all(re.fullmatch(r"(?![WS]F_$)[0-9_]*[A-Za-z]\w*", word) for word in words)


@pytest.mark.parametrize(
    "count", [pytest.param(600, marks=pytest.mark.gate), pytest.param(10_000, marks=pytest.mark.deep)]
)
def test_generated_configurations_are_read_as_tlc_reads_them(tmp_path: Path, count: int) -> None:
    rng, tool = random.Random(count), tlc.locate()
    valid = [generated(rng, tool.features) for _ in range(count)]
    texts = [f"{each if at % 5 == 0 else with_slip(rng, each)}\nINVARIANT {LAST}" for at, each in enumerate(valid)]
    files = [tmp_path / f"{at}.cfg" for at in range(count)]
    for file, text in zip(files, texts, strict=True):
        file.write_bytes(text.encode())
    seen = Counter[str]()
    for at, (file, found) in enumerate(zip(files, readings_of_tlc(tool, files), strict=True)):
        try:
            ours = reading(tlc_config.read(file))
            # An old TLC fails on a constant called TYPE, and on a string with a backquote, or beyond Latin-1.
            is_too_new = re.search("TYPE|`|[^\0-\xff]", "".join(map("".join, ours["constants"])))
            assert ours == found or (found is None and is_too_new), texts[at]
            seen["read alike"] += 1
        except CannotCheck as error:
            assert at % 5, (texts[at], error)
            if found is None:
                seen["refused by both"] += 1
            elif LAST not in found["names"]["INVARIANT"]:
                seen["cut short by TLC"] += 1
            else:
                assert not has_only_words(found) or re.search("keep one|TYPE", str(error)), (texts[at], error)
    assert len(seen) == 3 and min(seen.values()) > count // 20, seen
