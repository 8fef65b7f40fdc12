"""Untrusted text never reaches a terminal unescaped: not in logs of either format, not in error messages or answers."""

import json
import subprocess
import sys

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.api.http.exchange import error_response, json_response
from impl.api.s3.wire.text import xml_text
from impl.base.errors import NeverWritten
from impl.cli.program import warn
from impl.host.printable import printable, printable_json

HOSTILE = "a\x1b[2Jb\rc\x9b31md\u202ee\x00f\x7f\ng"
"""Text that would clear a terminal, overwrite a line, set a colour (by C1), reverse text and forge a line."""

LOGGING = """
import logging, sys
from impl.server import logging as logs
from impl.config.monitoring import LoggingSettings
log = logs.set_up(LoggingSettings(format=sys.argv[1]), "n1")
hostile = sys.stdin.read()
log.warning("request", path=hostile, paths=[hostile], body=hostile.encode())
log.warning(hostile)
logging.getLogger("a.library").warning("failed: %s", hostile)
try:
    raise ValueError(hostile)
except ValueError:
    log.exception("request failed", path=hostile)
"""


@pytest.mark.parametrize("form", ["human", "json"])
def test_no_log_line_has_a_character_that_a_terminal_obeys(form: str) -> None:
    command = [sys.executable, "-c", LOGGING, form]
    lines = subprocess.run(command, input=HOSTILE.encode(), capture_output=True, check=True).stderr.decode().split("\n")
    assert [line for line in lines if not line.isprintable()] == []
    assert any("[2J" in line for line in lines), "it is shown, not left out"
    if form == "json":
        assert json.loads(lines[0])["path"] == HOSTILE, "machines get what was there"


@given(st.text())
def test_every_printed_value_is_printable_and_json_keeps_it(text: str) -> None:
    assert printable(text).isprintable()
    encoded = printable_json(json.dumps([text], ensure_ascii=False))
    assert encoded.isprintable() and json.loads(encoded) == [text]


def test_an_error_is_shown_escaped_at_the_terminal_and_to_clients(capsys: pytest.CaptureFixture[str]) -> None:
    warn(*HOSTILE.split("\n"))
    first, second, _ = capsys.readouterr().err.split("\n")
    assert first.isprintable() and (first[:11], second) == ("amberio: a\\", "amberio: g")
    response = error_response(NeverWritten(f"there is no {HOSTILE}"), "1")
    assert isinstance(response.body, bytes)
    assert msgspec.json.decode(response.body)["error"]["message"].isprintable()
    listed = json_response(200, [HOSTILE, "größe"]).body
    assert isinstance(listed, bytes)
    assert listed.decode().replace("\x7f", "").isprintable() and msgspec.json.decode(listed) == [HOSTILE, "größe"]
    assert xml_text(HOSTILE).replace("\n", "").isprintable()
