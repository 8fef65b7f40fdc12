"""Histories in Jepsen's formats: each gives the same operations, and what is malformed gets its file and line."""

import gzip
import json
import re
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.history import History, Operation, check_history, encode_line, find_model
from checker.history.formats import events as parsers
from checker.history.formats import read_any
from checker.history.formats.events import Malformed, parse_edn, parse_json, parse_log
from checker.tests.history.reference import SYSTEMS, simulate
from checker.tests.history.test_command import command

Events = list[dict[str, Any]]
STALE = """; a comment
[{:process 0, :type :invoke, :f :write, :value 1}
 {:process 0, :type :ok, :f :write, :value 1}
 {:process :nemesis, :type :info, :f :start-partition} {:process :nemesis, :type :info, :f :start-partition, :value #{}}
 #jepsen.history.Op{:process 0, :type :invoke, :f :cas, :value [1 2]}
 {:process 0, :type :ok, :f :cas, :value [1 2], :at #inst "2026-01-01", :took 1/3}
 #_{:process 7, :type :ok}
 {:process 1, :type :invoke, :f :read}
 {:process 1, :type :ok, :f :read, :value 1}]
"""


def edn(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {edn(each)}" for name, each in value.items()) + "}"
    if isinstance(value, list):
        return f"[{' '.join(map(edn, value))}]"
    return "nil" if value is None else f":{value}" if isinstance(value, str) and value.isalpha() else json.dumps(value)


def log_line(event: dict[str, Any]) -> str:
    return "\t".join(edn(event[name]) for name in ("process", "type", "f", "value"))


WRITERS: dict[str, Callable[[Events], str]] = {
    "lines of EDN": lambda events: "\n".join(map(edn, events)),
    "a vector": edn,
    "a list": lambda events: f"({edn(events)[1:-1]})",
    "lines of JSON": lambda events: "\n".join(map(json.dumps, events)),
    "an array": lambda events: json.dumps(events, indent=1),
    "history.txt": lambda events: "".join(f"{log_line(each)}\n" for each in events),
    "a log": lambda events: "INFO starting\n" + "".join(f"INFO  jepsen.util - {log_line(each)}\n" for each in events),
    "an indented log": lambda events: "".join(f" {log_line(each)}\n" for each in events),
    "a container's log": lambda events: "[1] up\n" + "".join(f"[12:00] c | {log_line(each)}\n" for each in events),
}


def as_events(operations: Sequence[Operation], key: int | None) -> Events:
    """Convert operations into Jepsen's invocation and completion events, with one process per operation."""
    timed = []
    for process, each in enumerate(operations):
        kind = {"ok": "ok", "failed": "fail", "unknown": "info"}[each.outcome]
        returned = each.result if each.function in ("read", "dequeue", "txn", "get") else each.argument
        return_us = each.invoke_us if each.outcome == "failed" else each.return_us
        for at, name, value in ((each.invoke_us, "invoke", each.argument), (return_us, kind, returned)):
            if each.function == "txn" and value:
                value = [[{"read": "r", "write": "w"}.get(step, step), *rest] for step, *rest in value]
            event = {"process": process, "type": name, "f": each.function, "value": value}
            if at is not None:
                timed.append(((at, name != "invoke"), event | ({} if key is None else {"value": [key, value]})))
    return [event for _, event in sorted(timed, key=lambda pair: pair[0])]


@pytest.mark.parametrize("name", ["cas-register", "counter", "set", "queue", "kv", "rw-register:strict-serializable"])
@settings(max_examples=50)
@given(st.integers(0, 999), st.sampled_from(sorted(WRITERS)), st.booleans())
def test_a_history_gets_the_same_verdict_in_each_format(
    tmp_path_factory: pytest.TempPathFactory, name: str, seed: int, writer: str, is_keyed: bool
) -> None:
    model, file = find_model(name), tmp_path_factory.getbasetemp() / "history"
    operations = [
        replace(each, outcome="failed") if each.result is False else each  # a comparison that has failed
        for each in simulate(SYSTEMS[name], Random(seed), 20, stale=0.1)
    ]
    key = 7 if is_keyed and model.per_key else None
    file.write_text(WRITERS[writer](as_events(operations, key)))
    expected, found = (
        check_history(model, each, trusts_workload=True) for each in (History(operations), read_any(file, model)[0])
    )
    assert (found.status, found.outcomes, found.observations) == (
        expected.status,
        expected.outcomes,
        expected.observations,
    )
    assert list(found.keys) == ["" if key is None else "7"]


def test_a_directory_of_jepsen_is_read_with_its_tags_and_faults(tmp_path: Path) -> None:
    (tmp_path / "history.edn").write_text(STALE)
    code, output = command(tmp_path, "--model", "cas-register")
    assert code == 1 and "stale-read" in output and "fault: start-partition" in output


def test_a_bank_that_was_opened_before_the_history_is_checked_against_its_first_read(tmp_path: Path) -> None:
    reads = (f"{{:type :invoke, :f :read}} {{:type :ok, :f :read, :value {{0 5, 1 {each}}}}}" for each in (5, 6))
    (file := tmp_path / "bank.edn").write_text("\n".join(reads))
    assert "add up to 11, not 10" in command(file, "--model", "bank")[1]


@pytest.mark.parametrize(
    ("right", "wrong", "message"),
    [
        (":value 1}]", ":value 1}", ":2: the file ends before what begins here"),
        (":f :read}", ":f}", ":8: this map has a key without a value"),
        (":f :read}", ":f :read, :f :write}", ":8: this map has a key twice"),
        (":f :read}", ":f :read]", ":8: this ] closes nothing"),
        (":f :read}", ":f `read}", ":8: '`read}"),
        (":f :read}", ":f " + "[" * 200, ":8: values are nested"),
        ("{:process 1, :type :invoke, :f :read}", "7", ":8: 7 is not an event"),
        ("1, :type :invoke", "2, :type :invoke", ":9: process 1 has invoked nothing"),
        (":type :ok, :f :write", ":type :invoke, :f :write", ":3: process 0 still waits since line 2"),
        (":type :ok, :f :write", ":type :done, :f :write", ':3: the type is "done"'),
        (":type :ok, :f :write", ":type :ok, :f :read", ':3: f is "read", but "write" in line 2'),
        (":value [1 2]}", ":value 1}", "line 5: #4 cas 1 → true has a wrong argument"),
    ],
)
def test_malformed_input_is_reported_with_its_line_and_gets_no_verdict(
    tmp_path: Path, right: str, wrong: str, message: str
) -> None:
    (file := tmp_path / "history.edn").write_text(STALE.replace(right, wrong, 1))
    code, output = command(file, "--model", "cas-register")
    assert code == 2 and message in output


@pytest.mark.deep
@pytest.mark.parametrize(
    ("model", "lines", "code"),
    [
        ("register", "0 :invoke :write 1|0 :ok :write 1|1 :invoke :read nil|1 :OK :read 9", 2),
        ("register", "0 :invoke :write 1|0 :ok :write 1|1 :invoke :read nil|1 :ok :read", 2),
        ("register", "0 :invoke :write 1|0 :ok :write 1|> 1 :invoke :read nil|7:1 :ok :read 9", 1),
        ("register", "0 :invoke :write 1|0 :ok :write 1|1 :invoke :read nil|1 :ok", 2),
        ("register", "0 :invoke :write 1|0 :ok :write 1|c1 :invoke :read nil|c1 :ok :read 9", 2),
        ("register", "0 :invoke :write 1|1 :invoke :read nil|0 :ok :write 1 1 :ok :read 9", 2),
        ("register", "0 :invoke :write 1|1 :invoke :read nil|1 :ok :read 1|{:index 2 :type :ok :f :read}| :ok", 0),
        ("register", "0 :invoke :txn [[:w :x 1]]", 2),
        ("long-fork", "0 :ok :txn [[:r :x 1] [:r :y nil] [:w :a 1]]|0 :ok :txn [[:r :x nil] [:r :y 1] [:w :b 1]]", 1),
        (
            "rw-register:strict-serializable",
            "0 :fail :txn [[:w :x 1]]|0 :ok :txn [[:w :x 2]]|0 :ok :txn [[:w :x 1]]|0 :ok :txn [[:r :x 1]]",
            0,
        ),
    ],
)
def test_logs_are_parsed_strictly_and_only_committed_transactions_count(
    tmp_path: Path, model: str, lines: str, code: int
) -> None:
    text = re.sub(r"0 :(?:ok|fail) (:txn .*)", r"0 :invoke \1\n\g<0>", lines.replace("|", "\n"))
    (file := tmp_path / "history.txt").write_text(f"\ufeff{text}\n")
    ended, output = command(file, "--model", model)
    assert ended == code and (code != 2 or "history.txt:" in output)


@pytest.mark.parametrize("writer", ["our own", *WRITERS])
def test_a_history_is_read_as_windows_and_gzip_save_it_and_other_bytes_are_refused(tmp_path: Path, writer: str) -> None:
    operations, model = simulate(SYSTEMS["register"], Random(1), 6), find_model("register")
    text = (
        WRITERS[writer](as_events(operations, 7))
        if writer in WRITERS
        else b"".join(map(encode_line, operations)).decode()
    )

    def read(name: str, content: bytes) -> History:
        (tmp_path / name).write_bytes(content)
        return read_any(tmp_path / name, model)[0]

    plain = read("plain", text.encode())
    assert len(plain.operations) == 6
    assert read("bom", text.encode("utf-8-sig")) == read("h.gz", gzip.compress(text.encode())) == plain
    assert read("wide", text.replace("\n", "\r\n").encode("utf-16")) == plain
    with pytest.raises(CannotCheck, match="is not UTF-8"):
        read("legacy", text.replace("read", "réad").encode("cp1252"))
    with pytest.raises(CannotCheck, match="nested"):
        read("deep", re.sub(r'\[(?=\s*7\b)|(?<="argument":)', "[" * 100, text).encode())


@pytest.mark.parametrize("cut", ["1", ":tim", "ni"])
def test_a_log_that_may_end_inside_a_value_gets_no_verdict(tmp_path: Path, cut: str) -> None:
    (file := tmp_path / "history.txt").write_text(f"0 :invoke :read nil\n0 :ok :read {cut}")
    code, output = command(file, "--model", "register")
    assert code == 2 and "history.txt:2" in output


@settings(max_examples=500)
@given(
    st.sampled_from(sorted(WRITERS)),
    st.integers(0, 999),
    st.integers(0, 20),
    st.text('[]{}():#_"\\ 1/,e\n', max_size=3),
)
def test_a_damaged_file_is_read_or_explained(
    tmp_path_factory: pytest.TempPathFactory, writer: str, at: int, removed: int, inserted: str
) -> None:
    text = WRITERS[writer](as_events(simulate(SYSTEMS["cas-register"], Random(1), 6), 7))
    text = text[: at % len(text)] + inserted + text[at % len(text) + removed :]
    (file := tmp_path_factory.getbasetemp() / "damaged").write_text(text)
    try:
        read_any(file, find_model("cas-register"))
    except CannotCheck as error:
        assert str(error).startswith(f"{file}:")
    for parse in (parse_edn, parse_json, parse_log):
        try:
            list(parse(text))
        except Malformed as error:
            assert 1 <= error.line <= text.count("\n") + 1


def test_several_histories_get_a_line_each_and_the_worst_exit_code(tmp_path: Path) -> None:
    good, bad, missing = (tmp_path / name for name in ("good.edn", "bad.edn", "missing.edn"))
    good.write_text(STALE.replace(":read, :value 1", ":read, :value 2"))
    bad.write_text(STALE)
    codes = [command(good, *more, "--model", "cas-register")[0] for more in ([good], [missing], [missing, bad])]
    assert codes == [0, 2, 1]
    lines = command(good, bad, "--model", "cas-register", "--json", "--out", tmp_path / "out")[1].splitlines()
    assert [(each["run"], each["status"]) for each in map(json.loads, lines)] == [
        (str(good), "accepted"),
        (str(bad), "refused"),
    ]
    assert len(list(tmp_path.glob("out/*/report.html"))) == 2


@pytest.mark.deep
@pytest.mark.parametrize(
    ("arguments", "unwanted"),
    [
        ("checker --help", "rich msgspec"),
        ("tracegen --help", "rich msgspec"),
        ("checker history FILE --model cas-register", "networkx checker.verify"),
    ],
)
def test_a_command_imports_only_what_it_needs(tmp_path: Path, arguments: str, unwanted: str) -> None:
    (tmp_path / "FILE").write_text(STALE)
    program = [sys.executable, "-X", "importtime", "-m", *arguments.split()]
    imported = subprocess.run(program, cwd=tmp_path, capture_output=True, text=True, check=False).stderr.split()
    assert "typer" in imported and set(unwanted.split()).isdisjoint(imported)


def test_equal_sets_become_equal_lists() -> None:
    one, other = parse_edn("{:value #{:b #{10 2} :a}} {:value #{:a :b #{2 10}}}")
    assert one.fields == other.fields == {"value": ["a", "b", [2, 10]]}


def test_a_line_of_edn_means_the_same_with_and_without_the_shortcut(monkeypatch: pytest.MonkeyPatch) -> None:
    def outcome(text: str) -> str:
        try:
            return repr(list(parse_edn(text)))
        except Malformed as error:
            return f"{error.line}: {error}"

    plain = re.findall(r"\S+", r""":a :b/c x nil true 0 10 -7 1.5 1/2 2N "" "b" "a]\"\n" [] (1) #{2,1} {1,[2]}""")
    odd = re.findall("[^ ]+", r"""{ } [ ] ( ) #{ #_ #t ^ ; a;b " \ \] \a 007 1/0 0x1F :a# ##NaN é""" + " \n \r")
    odd += ["[" * depth + "]" * depth for depth in (62, 63, 64)]
    rng, texts = Random(1), []
    for _ in range(1500):
        words = (rng.choice(odd if rng.random() < 0.2 else plain) + rng.choice(["", *" " * 6, ","]) for _ in range(4))
        texts.append(rng.choice(["{%s}", "[{%s}\n{}]", "{:k\n{%s}\n}", "#_{%s}\n{}"]) % "".join(words))
    quick = list(map(outcome, texts))
    assert parsers._plain_map('{:a [1 nil], :b #{"x" 2.5}}', 2) == {"a": [1, None], "b": ["x", 2.5]}
    assert sum(each.startswith("[Event") for each in quick) > 300
    monkeypatch.setattr(parsers, "_plain_map", lambda line, levels_max: None)
    assert quick == list(map(outcome, texts))
