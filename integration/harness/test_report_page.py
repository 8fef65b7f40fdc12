"""The report of a refusal in a real browser, used as a reader would use it."""

from pathlib import Path

import pytest

from checker.operations import Fault, History, Operation
from checker.report import REPORT_FILE, write_reports
from checker.verdict import TRACE, Anomaly, Check, Conjunct, RefusedEvent, ShownEvent, Verdict
from integration.support.browser import Console, chromium

HOSTILE = "</script><!--<script><img src=x onerror=\"document.title='ran'\"> '\u2028&amp;"
VOTES = [
    ShownEvent("a.1", "a", "Start", state={"term": "(a: 1, b: 1)", "votes": "{c}", "mode": "calm"}),
    ShownEvent("a.2", "a", "Ask", state={"term": "(a: 2, b: 1)"}, raw="asking for votes", file="a.log", line=2),
    ShownEvent("b.1", "b", "Vote", cause=("a.2", "c.9"), state={"votes": "{b, c}"}, action="Raft.tla:9"),
    ShownEvent("a.3", "a", "Lead", cause=("b.1",)),
    ShownEvent("b.2", "b", "Ask"),
]
HOSTILE_EVENTS = [
    ShownEvent("1", HOSTILE, HOSTILE, fields={HOSTILE: HOSTILE}, state={HOSTILE: "0"}),
    ShownEvent(
        HOSTILE, HOSTILE, HOSTILE, raw=HOSTILE, action_text=HOSTILE, state={HOSTILE: HOSTILE}, changes=[HOSTILE]
    ),
]


def refusal(key: str, event: ShownEvent, context: list[ShownEvent]) -> Anomaly:
    false = Conjunct("term[n] = 3", False, "2", "3", place="Raft.tla:17")
    refused = RefusedEvent(id=event.id, action=event.kind, position=4, conjuncts=[false], context=context)
    return Anomaly("not-a-step", "no action of the spec allows it", key=key, event=refused)


@pytest.mark.deep
def test_a_reader_steps_filters_and_follows_causes_and_text_from_a_log_stays_text(tmp_path: Path) -> None:
    anomalies = [refusal("k1", VOTES[3], VOTES), refusal(HOSTILE, HOSTILE_EVENTS[1], HOSTILE_EVENTS)]
    read = Operation(id=1, client="c", function="read", outcome="ok", invoke_us=0, return_us=900)
    history = History([read], [Fault(name=HOSTILE, start_us=100)])
    write_reports(Verdict(run="votes", checks=[Check(TRACE, anomalies)]), tmp_path, history=history)
    address = (tmp_path / REPORT_FILE).as_uri()
    with chromium() as browser:
        page = browser.new_page()
        tab, requests = Console(page, address), list[str]()
        page.on("request", lambda request: requests.append(request.url))
        page.goto(address)
        card = page.locator("details.card:visible").first

        def texts(css: str) -> list[str]:
            return list(card.locator(css).all_text_contents())

        assert texts(".step h4") == ["Lead a.3 refused"] and len(texts(".events .edge")) == 2
        assert texts(".state dt") == ["term", "votes", "mode"]
        tab.press("Vote b.1")
        assert texts(".step p") == ["Caused by Ask a.2, c.9 (not shown)", "Cause of Lead a.3", "Action Raft.tla:9"]
        assert (texts(".state dt"), texts("del"), texts("ins")) == (["votes", "term", "mode"], [], ["b"])
        page.keyboard.press("ArrowLeft")
        assert (texts(".raw"), texts("del"), texts("ins")) == (["asking for votes"], ["1"], ["2"])
        assert texts(".step p") == ["Cause of Vote b.1", "Log line a.log:2"]
        tab.inspect("report")

        card.get_by_label("Action").select_option("Ask")
        tab.press("Next →")
        assert texts(".step h4") == ["Ask b.2 "] and texts(".state dt") == []
        card.get_by_label("Node").select_option("a")
        assert texts(".events .soft") == ["a.2"]
        card.get_by_label("Text").fill("nowhere")
        assert texts(".step") == ["No event passes the filters."]
        tab.press("Refused event", "changed by Ask a.2")
        assert texts(".step h4") == ["Ask a.2 "] and len(texts(".events .soft")) == len(VOTES)

        page.get_by_label("Key").select_option(index=1)
        card.locator(".raw").wait_for()
        assert page.locator("details.card:visible").count() == 1
        assert texts(".step pre") + texts(".changes") + texts(".state dt") + texts("ins") == [HOSTILE] * 5
        assert page.locator("img").count() == 0 and page.title() == "refused: votes"
        assert tab.errors == [] and requests == [address]

        plain = browser.new_page(java_script_enabled=False)
        plain.goto(address)
        assert plain.locator("h1").inner_text() == "Refused" and plain.locator("button:visible").count() == 0
        assert " ".join(plain.locator(".condition:visible").inner_text().split()).endswith("Raft.tla:17 left 2 right 3")
