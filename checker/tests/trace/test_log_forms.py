"""Logs are read in the form that the manifest states. Any other line is refused, with the key that would read it."""

import bz2
import gzip
import json
import lzma
import re
from collections.abc import Mapping
from pathlib import Path

import msgspec
import pytest

from checker.errors import CannotCheck
from checker.run.provenance.copies import snapshot_of
from checker.trace import manifest as manifests
from checker.trace.load import Traces
from checker.trace.log_files import LogFile
from checker.trace.log_records import LogReader, read_log
from checker.trace.log_section import Log
from checker.trace.logs import load_logs

TAKE = '{"event": "Take"}'
TIME = "2025-01-31T12:00:00.123456789Z"
COMPOSE, KUBECTL, JOURNALD = (f'prefix = "{name}"\n' for name in ("compose", "kubectl", "journald"))
LOGFMT, TEXT, SKIP, CUT = 'format = "logfmt"\n', 'format = "text"\n', "skip_text = true\n", "skip_truncated = true\n"
WORDS = TEXT + r"pattern = '^(?P<event>[A-Z]\w+) k=(?P<k>\S+)'" + "\n"


def read(folder: Path, section: str, text: str) -> tuple[list[dict[str, object]], LogReader]:
    (file := folder / "n.log").write_bytes(text.encode(errors="surrogateescape"))
    reader = LogReader(msgspec.toml.decode(section, type=Log), ["Take"])
    return [record for _, record in reader.records(file)], reader


def load(folder: Path, section: str, files: Mapping[str, str | bytes], top: str = "", run: str = "") -> Traces:
    for name, content in files.items():
        (path := folder / name).parent.mkdir(exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
    (folder / "Lock.tla").write_text("---- MODULE Lock ----\n====\n")
    (folder / "lock.toml").write_text(
        f'name = "Lock"\n{top}\nspec.module = "Lock"\nevent.Take.action = "TRUE"\n[log]\n{section}'
    )
    return load_logs(folder / run, manifests.read(folder / "lock.toml"))


@pytest.mark.parametrize(
    ("section", "prefix", "fields"),
    [
        (COMPOSE, "db-1   | ", {"$source": "db-1"}),
        (COMPOSE, f"\x1b[36mdb-1  | \x1b[0m{TIME} ", {"$source": "db-1", "$time": TIME}),
        (COMPOSE, "\x1b[0m\x1b[33;1mdb_1  |\x1b[0m ", {"$source": "db_1"}),
        (KUBECTL, "[pod/db-0/app] ", {"$source": "db-0", "$container": "app"}),
        (KUBECTL, f"[pod/db-0/app] {TIME} ", {"$source": "db-0", "$container": "app", "$time": TIME}),
        (KUBECTL, f"{TIME} ", {"$time": TIME}),
        (JOURNALD, "Feb 29 06:00:00 db: ", {"$time": "2000-02-29T06:00:00.000000", "$source": "db"}),
        (
            JOURNALD,
            "Jan 05 06:00:00.000123 h1 db[12]: ",
            {"$time": "2000-01-05T06:00:00.000123", "$host": "h1", "$source": "db", "$pid": "12"},
        ),
        (
            JOURNALD,
            "2025-01-31T12:00:00+0100 h1 db: ",
            {"$time": "2025-01-31T12:00:00+0100", "$host": "h1", "$source": "db"},
        ),
    ],
)
def test_a_prefix_becomes_fields_and_is_suggested_if_unstated(
    tmp_path: Path, section: str, prefix: str, fields: dict[str, str]
) -> None:
    assert read(tmp_path, section, f"{prefix}{TAKE}\n{prefix}\n")[0] == [{"event": "Take", **fields}]
    for other in ("", SKIP, WORDS + SKIP):
        with pytest.raises(CannotCheck, match=f"n.log:1: .*log.{section.strip()}"):
            read(tmp_path, other, prefix + ("Give k=1" if 'text"' in other else TAKE))


@pytest.mark.parametrize(
    ("section", "line", "record"),
    [
        (
            LOGFMT,
            r'a=1 b="1" c=-0.5 d=true e= f=007 g=1e5 h="x \"y\"\n\u00e9\xc3\xa9" url=a?b=c',
            {"a": 1, "b": "1", "c": -0.5, "d": True, "e": "", "f": "007", "g": "1e5", "h": 'x "y"\néé', "url": "a?b=c"},
        ),
        (LOGFMT + 'strings = ["a"]', "a=1.10 b=2", {"a": "1.10", "b": 2}),
        (TEXT, " any 1 ", {"text": " any 1 "}),
        (WORDS, "\x1b[1;32mTake\x1b[0m k=1 ", {"event": "Take", "k": 1}),
        (WORDS, "Take k=12", {"event": "Take", "k": 12}),
        (WORDS + 'strings = ["k"]', "Take k=12", {"event": "Take", "k": "12"}),
        (TEXT + "pattern = ['(?P<a>x)', '(?P<b>x.)(?P<c>z)?', '(?P<d>.*)']", "xy", {"b": "xy"}),
        (TEXT + "event = 'is'\npattern = { Give = 'gave', Take = ['got', 'took'] }", "took", {"is": "Take"}),
        *(
            (TEXT + f"pattern = '(?P<at>.*)'\ntime_format.at = '{form}'", line, {"at": time})
            for form, line, time in [
                ("%Y/%m/%d %H:%M:%S", "2025/01/31 12:00:00", "2025-01-31T12:00:00.000000"),
                ("%Y-%m-%d %H:%M:%S,%f", "2025-01-31 12:00:00,123", "2025-01-31T12:00:00.123000"),
                ("%d %b %Y %H:%M:%S.%f%z", "31 Jan 2025 12:00:00.123Z", "2025-01-31T12:00:00.123000+00:00"),
                ("%b %d %H:%M:%S", "Jan  5 12:00:00", "2000-01-05T12:00:00.000000"),
            ]
        ),
    ],
)
def test_a_line_of_text_becomes_a_record(tmp_path: Path, section: str, line: str, record: dict[str, object]) -> None:
    assert json.dumps(read(tmp_path, section, f"{line}\n")[0]) == json.dumps([record])


@pytest.mark.parametrize(
    ("section", "text", "records", "ignored"),
    [
        (SKIP, f"Starting {{x}}\n\n{TAKE}\n[1]\n", 1, {"(text)": 2}),
        ("skip_lines = ['^config']", f"config: {TAKE}\n{TAKE}\n", 1, {"(log.skip_lines)": 1}),
        (COMPOSE, "Attaching to a\n Container a  Started\n\x1b[36m\r\x1b[Ka exited with code 0\n", 0, {"(compose)": 3}),
        (COMPOSE + SKIP, f"a  | Starting\nWARN old\na  | {TAKE}\n", 1, {"(text)": 2}),
        (KUBECTL, 'Defaulted container "a" out of: a, b\n', 0, {"(kubectl)": 1}),
        (JOURNALD, "-- Boot 0a1b --\n-- Reboot --\n", 0, {"(journald)": 2}),
        (LOGFMT + SKIP, "Starting the service\nevent=Take\n", 1, {"(text)": 1}),
        (WORDS + SKIP, "Taken aback\nTake k=1\n", 1, {"(text)": 1}),
        (CUT, f'{{"event": "Ta\n{TAKE}\n', 1, {"(truncated)": 1}),
        (CUT, f"{TAKE}{TAKE}\n", 2, {}),
    ],
)
def test_each_line_that_is_left_out_is_counted(
    tmp_path: Path, section: str, text: str, records: int, ignored: dict[str, int]
) -> None:
    found, reader = read(tmp_path, section, text)
    assert (len(found), reader.ignored) == (records, ignored)


def test_a_record_that_is_cut_anywhere_is_never_text_and_never_hides_the_next(tmp_path: Path) -> None:
    whole = '{"event": "Give", "of": {"k": [1.5, true]}, "é": "{"}'
    for cut in (whole[:end] for end in range(1, len(whole))):
        for text in (f"{cut}{TAKE}\n", f"{cut}\n{TAKE}\n"):
            with pytest.raises(CannotCheck, match=r"n.log:1: .*set log.skip_truncated = true"):
                read(tmp_path, SKIP, text)
            records, reader = read(tmp_path, CUT, text)
            assert (records, reader.ignored, len(reader.notes)) == ([{"event": "Take"}], {"(truncated)": 1}, 1)


@pytest.mark.parametrize(
    ("section", "text", "records", "note"),
    [
        (COMPOSE, 'a  | {"event": "Ta', 0, "is truncated"),
        *((LOGFMT, f"event=Take {cut}", 0, "is truncated") for cut in ("ms", 'msg="a', 'msg="a\\', "msg=\udcc3")),
        (LOGFMT, "event=Take k=1", 1, "may be truncated"),
        (TEXT, "caf\udcc3", 0, "is truncated"),
    ],
)
def test_an_unfinished_last_line_is_noted(tmp_path: Path, section: str, text: str, records: int, note: str) -> None:
    found, reader = read(tmp_path, section, text)
    assert len(found) == records and [note in each for each in reader.notes] == [True]


@pytest.mark.parametrize(
    ("section", "text", "advice"),
    [
        ("", "Starting", "log.skip_text = true"),
        ("", "event=Take", 'log.format = "logfmt"'),
        (LOGFMT, TAKE, 'log.format = "ndjson"'),
        (LOGFMT + SKIP, TAKE, 'log.format = "ndjson"'),
        ("", "Attaching to a", 'log.prefix = "compose"'),
        *((SKIP + CUT, line, "log.skip_lines") for line in (f"INFO {TAKE}", 'ke", "k": 1}', "{x}", f"{TAKE} and")),
        (COMPOSE + SKIP, TAKE, "lacks the prefix of compose"),
        (COMPOSE + SKIP, f"a exited with code 0{TAKE}", "lacks the prefix of compose"),
        (COMPOSE + SKIP, f"[pod/a/b] {TAKE}", 'log.prefix = "kubectl"'),
        (COMPOSE + TEXT + SKIP, "[pod/a/b] took", 'log.prefix = "kubectl"'),
        (CUT, '{"a{"b":' + "[" * 99 + "]" * 99 + "}", "nested deeper"),
        (COMPOSE, "a  | " + '{"a":' * 99, "nested deeper"),
        *((LOGFMT + SKIP, line, "log.skip_lines") for line in ('event=Take msg="a', "INFO event=Take", "a=1 a=2")),
        *((WORDS + SKIP, line, "correct log.pattern") for line in ("Take k", "Give k=1 and")),
        (JOURNALD + SKIP, "Jan 05 06:00:00 h systemd-journald[1]: Suppressed 9 messages from a", "has dropped"),
        (JOURNALD + SKIP, "Jan 05 06:00:00 h a[1]: [1.2K blob data]", "has dropped"),
        (JOURNALD + TEXT, "Dec 31 23:59:59 h a: x\nJan 01 00:00:00 h a: y", "New Year.*short-iso"),
        (LOGFMT + "time_format.t = '%H:%M'", "t=23:59\nt=00:00", "midnight"),
        (LOGFMT + "time_format.t = '%H:%M'", "t=noon", "log.time_format.t"),
    ],
)
def test_a_line_that_does_not_fit_is_refused_with_advice(tmp_path: Path, section: str, text: str, advice: str) -> None:
    with pytest.raises(CannotCheck, match=rf"n\.log:{len(text.splitlines())}: .*{advice}"):
        read(tmp_path, section, f"{text}\n")


@pytest.mark.parametrize(
    ("section", "key"),
    [
        ("pattern = '(?P<a>.)'", "pattern: needs"),
        (TEXT + "pattern = '('", "no regular expression"),
        (TEXT + "pattern = '(.)'", "no named group"),
        ("skip_lines = ['(']", "skip_lines"),
        ("strings = ['a']", "strings"),
        (LOGFMT + CUT, "skip_truncated"),
        ("time_format.t = '%Q'", "time_format.t"),
        ("convert = 'convert'", "convert"),
    ],
)
def test_an_invalid_section_is_refused(section: str, key: str) -> None:
    assert [key in each for each in msgspec.toml.decode(section, type=Log).errors()] == [True]


def test_the_records_of_several_files_come_with_their_places(tmp_path: Path) -> None:
    for path in (paths := [tmp_path / "a", tmp_path / "b"]):
        path.write_text(f"Starting\n{TAKE}\n")
    assert list(read_log(paths, Log(skip_text=True))) == [(path, 2, {"event": "Take"}) for path in paths]


def test_a_file_is_named_without_its_extension_and_rotation_suffix() -> None:
    names = dict.fromkeys(("n1", "n1.log", "n1.log.2.gz", "n1.log.xz", "n1.log-20250131", "n1.log.old"), "n1")
    names |= {"n1.gz": "n1", "10.0.0.1.log": "10.0.0.1", "db.east.log": "db.east", "db-1.log": "db-1"}
    assert {name: LogFile(Path(name), ()).fields()["$file"] for name in names} == names


@pytest.mark.parametrize(
    ("node", "pattern", "name"), [("$file", "*.log", "{}.log"), ("$folder", "*/server.log", "{}/server.log")]
)
def test_the_path_names_the_node(tmp_path: Path, node: str, pattern: str, name: str) -> None:
    files = {name.format(each): f"{TAKE}\n" for each in "ab"}
    traces = load(tmp_path, f'files = "{pattern}"\nnode = "{node}"', files, 'order.by = "cause"')
    assert [(event.id, event.node, event.fields) for event in traces.events()] == [
        (f"{name.format(each)}:1", each, {node: each}) for each in "ab"
    ]


def parts(names: str) -> dict[str, bytes]:
    """Return files that have one event each, with times in the order of the names."""
    texts = {name: f'{{"event": "Take", "ts": {at}}}\n'.encode() for at, name in enumerate(names.split())}
    packers = {"gz": gzip, "bz2": bz2, "xz": lzma}
    return {
        name: packer.compress(text) if (packer := packers.get(name.rpartition(".")[2])) else text
        for name, text in texts.items()
    }


ROTATED = 'files = "*.log"\nnode = "$file"\nrotated = true\n'


@pytest.mark.parametrize(
    "names",
    [
        " ".join(f"n.log.{number}" for number in range(10, 3, -1)) + " n.log.3.xz n.log.2.bz2 n.log.1.gz n.log",
        "n.1.log n.0.log n.log.gz",
        "n.log-20241231.gz n.log-20250101 n.log",
        "n.log.2025-01-31T09-59-59 n.log.2025-01-31T10-00-00 n.log",
        "n-2025-01-31.log n-2025-02-01.log",
        "n.log.old n.log",
    ],
)
def test_a_rotated_log_is_read_oldest_first(tmp_path: Path, names: str) -> None:
    traces = load(tmp_path, ROTATED, parts(names))
    assert [(event.id, event.node) for event in traces.events()] == [(f"{name}:1", "n") for name in names.split()]


def test_a_named_file_brings_its_older_parts_and_may_be_empty(tmp_path: Path) -> None:
    traces = load(tmp_path, ROTATED, parts("n.log.1 m.log.1") | {"n.log": b""}, run="n.log")
    assert traces.writers == {tmp_path / "n.log.1": {"n"}, tmp_path / "n.log": {"n"}}


@pytest.mark.parametrize(
    ("names", "cause"),
    [
        ("n.log.3 n.log.1 n.log", "part number 2 is missing"),
        ("n.log.2 n.log", "part number 1 is missing"),
        *((names, "newest part is missing") for names in ("n.log.1", "n.log-20250131", "n.2.log n.1.log")),
        *(
            (f"{names} n.log", "do not say which is older")
            for names in ("n.log.1 n.log.1.gz", "n.log.gz", "n.log.1 n.log-20250131", "n.log.old n.log.1")
        ),
        ("n.log.1 n.log.2 n.log", "by 'ts' it is older"),
        ("n.log.1.zst n.log", "unpack the file"),
    ],
)
def test_parts_in_an_uncertain_order_are_refused(tmp_path: Path, names: str, cause: str) -> None:
    with pytest.raises(CannotCheck, match=cause):
        load(tmp_path, ROTATED, parts(names))


@pytest.mark.parametrize("pattern", ["*.log", "*.log*"])
def test_an_unstated_rotation_is_suggested(tmp_path: Path, pattern: str) -> None:
    with pytest.raises(CannotCheck, match=r"log\.rotated = true"):
        load(tmp_path, f'files = "{pattern}"', parts("n.log.1 n.log"))


CONVERTED = 'files = "*.log"\nnode = "$file"\nconvert = "convert.py"\nwhere.on = true\n' + SKIP + COMPOSE
RAW = {
    "a.log": 'x  | Starting\nx  | {"on": true, "n": 2}\nx  | {"on": false, "event": "Take"}\n',
    "b.log": 'y  | {"on": true, "n": 0}\n',
}


def convert(folder: Path, body: str) -> Traces:
    code = f"def convert(records):\n    for record in records:\n        {body}\n"
    return load(folder, CONVERTED, RAW | {"convert.py": code}, 'order.by = "cause"')


def test_a_conversion_sees_the_whole_run_and_its_events_keep_their_raw_places(tmp_path: Path) -> None:
    event = '{"event": "Take", "last": [records[-1][key] for key in ("$file", "$line", "$source")]}'
    traces = convert(tmp_path, f'yield from [(record, {event})] * record["n"]')
    fields = {"$file": "a", "$source": "x", "last": ["b", 1, "y"]}
    assert [(each.id, each.line, each.fields) for each in traces.events()] == [
        ("a.log:2", 2, fields),
        ("a.log:2#2", 2, fields),
    ]
    assert traces.ignored == {"(text)": 1, "(log.where)": 1, "(log.convert)": 1}
    assert traces.writers == {tmp_path / "a.log": {"a"}, tmp_path / "b.log": {"b"}}


def test_a_changed_conversion_is_run_again_and_recorded(tmp_path: Path) -> None:
    for value in (1, 2):
        traces = convert(tmp_path, f'yield record, {{"event": "Take", "k": {value}}}')
        assert [event.fields["k"] for event in traces.events()] == [value, value]
        assert snapshot_of(tmp_path / "lock.toml").files["convert.py"] == (tmp_path / "convert.py").read_bytes()


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("1 / record['n']", "convert.py:3: the conversion failed: ZeroDivisionError: * working on */b.log:1"),
        ("raise SystemExit(0)", "convert.py:3: the conversion failed: SystemExit"),
        ("yield (", "convert.py:3: the conversion failed: SyntaxError"),
        ("pass\ndel convert", "convert.py: has no function convert"),
        ("yield {}", "convert.py: convert yielded {}; yield (record, event)"),
        ("yield dict(record), {}", "one of the given records"),
        ("yield record, {'k': print}", "a.log:2: * made an event that is not JSON"),
        ("yield record, {'event': 'Give'}", "a.log:2: no event of"),
    ],
)
def test_a_failing_conversion_is_an_error_with_its_place(tmp_path: Path, body: str, message: str) -> None:
    with pytest.raises(CannotCheck, match=re.escape(message).replace(r"\*", ".*")):
        convert(tmp_path, body)
