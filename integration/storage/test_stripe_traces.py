"""Constructed traces of a stripe with one shard. TLC refuses those in which a node neglects a duty."""

import json
from pathlib import Path
from typing import Any, Final

import pytest

from checker.support.resources import specs
from checker.verify import Options, verify

Event = dict[str, Any]
STORE: Final[Event] = {"event": "StoreStripe", "code": {"k": 1, "local": 0, "m": 0}, "counted": [["n1", 0]]}
REFERENCE: Final[Event] = {"event": "ReferenceStripe"}
LOCATE: Final[Event] = {"event": "LocateStripe", "epoch": 0, "replicas": ["n1"], "active": 1}
ENTER: Final[Event] = {"event": "Enter", "epoch": 1, "source": ["n1"], "target": ["n2"]}
DENIAL: Final[list[Event]] = [LOCATE, {"event": "MarkShard", "index": 0}, {"event": "DenyStripe"}]
COLLECT: Final[Event] = {"event": "CollectShard", "index": 0, "replicas": ["n1"]}
VALID: Final[list[Event]] = [STORE, REFERENCE, {"event": "ReleaseStripe"}, *DENIAL, COLLECT]
WRONG_AT_THE_END: Final = {
    "unchecked": [REFERENCE],
    "referenced": [STORE, REFERENCE, *DENIAL],
    "outdated": [*DENIAL, ENTER, COLLECT],
    "invented": [LOCATE | {"epoch": 7}],
}


@pytest.mark.deep
def test_a_stripe_is_stored_before_its_head_and_deleted_by_the_present_epoch(tmp_path: Path) -> None:
    lines: list[Event] = [{"event": "Start"}]
    last = {}
    for slot, (name, events) in enumerate((WRONG_AT_THE_END | {"valid": VALID}).items()):
        of_stripe: Event = {"stripe": f"{slot}/{name}.1.1-0-0-zfec", "task": ["n1", 1, slot]}
        for event in ({"event": "StoreShard", "index": 0}, *events):
            about = {"slots": [slot], "total_slots": 8} if event is ENTER else of_stripe
            lines.append(event | about | {"cause": [f"n1.1.{len(lines)}"]})
        last[name] = f"n1.1.{len(lines)}"
    (tmp_path / "traces").mkdir()
    numbered = ({"node": "n1", "incarnation": 1, "seq": seq} | line for seq, line in enumerate(lines, start=1))
    (tmp_path / "traces/n1.1.ndjson").write_text("".join(json.dumps(line) + "\n" for line in numbered))
    verdict = verify(tmp_path, Options(specs() / "striping/manifest.toml", jvms=1, is_brief=True))
    assert {each.id for each in verdict.refused_events} == {last[name] for name in WRONG_AT_THE_END}, verdict.reasons
