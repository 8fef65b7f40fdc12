"""Turns the sentences that etcd's Raft library logs into the events of manifest.toml."""

import re
from collections.abc import Iterator
from itertools import groupby
from typing import Any

Record = dict[str, Any]

POSITION = r"\[logterm: \d+, index: \d+\]"
VOTER = r"\w+ \[logterm: \d+, index: \d+, vote: (?P<vote>\w+)\]"
SENTENCES = {
    "Start": r"newRaft (?P<id>\w+) \[peers: \[.*\], term: (?P<term>\d+), .*",
    "Campaign": r"\w+ became candidate at term (?P<term>\d+)",
    "AskForVote": rf"\w+ {POSITION} sent MsgVote request to (?P<peer>\w+) at term (?P<term>\d+)",
    "Vote": rf"{VOTER} cast MsgVote for (?P<peer>\w+) {POSITION} at term (?P<term>\d+)",
    "Deny": rf"{VOTER} (?:rejected|ignored) MsgVote from \w+ {POSITION} at term (?P<term>\d+).*",
    "CountVote": r"\w+ received MsgVoteResp from (?P<peer>\w+) at term (?P<term>\d+)",
    "Tally": r"\w+ has received (?P<votes>\d+) MsgVoteResp votes and (?P<rejections>\d+) vote rejections",
    "Lead": r"\w+ became leader at term (?P<term>\d+)",
    "SeeTerm": r"\w+ \[term: \d+\] received a (?P<message>\w+) message with higher term from (?P<peer>\w+) "
    r"\[term: (?P<term>\d+)\]",
    "Resign": r"\w+ stepped down to follower since quorum is not active",
    "Follow": r"\w+ became follower at term (?P<term>\d+)",
    "SeeLeader": r"raft.node: \w+ (?:elected leader|changed leader from \w+ to) (?P<peer>\w+) at term (?P<term>\d+)",
}


def convert(records: list[Record]) -> Iterator[tuple[Record, Record]]:
    events = [(record, event) for record in records if (event := parse(record))]
    names = {event.pop("id"): record["$file"] for record, event in events if "id" in event} | {"0": None}
    for _, event in events:
        event |= {key: names[event[key]] for key in ("peer", "vote") if key in event}
    rejections = [(record["$file"], event) for record, event in events if event.get("message") == "MsgAppResp"]
    for node, of_node in groupby(events, lambda pair: pair[0]["$file"]):
        for record, event in steps(list(of_node)):
            if event["event"] in ("Campaign", "SeeTerm"):
                event["rejected"] = [
                    leader
                    for leader, seen in rejections
                    if seen["peer"] == node and seen["term"] < event["term"] and seen["ts"] >= event["ts"]
                ]
            yield record, event


def parse(record: Record) -> Record | None:
    for kind, sentence in SENTENCES.items():
        if match := re.fullmatch(sentence, record["msg"]):
            fields = match.groupdict()
            numbers = {key: int(fields[key]) for key in ("term", "votes", "rejections") if key in fields}
            return {"event": kind, "ts": record["ts"]} | fields | numbers
    return None


def steps(events: list[tuple[Record, Record]]) -> list[tuple[Record, Record]]:
    """Return the events of one node, without those that are no step of their own or that a crash has undone."""
    kept: list[tuple[Record, Record]] = []
    for index, (record, event) in enumerate(events):
        before = events[index - 1][1] if index else {}
        after = events[index + 1][1] if index + 1 < len(events) else {}
        match event["event"]:
            case "Start" if event["term"] == 0:  # A new member goes on to term 1, where the spec begins.
                continue
            case "Start":  # etcd logs a new term before it syncs it, and sends nothing in between.
                while kept and kept[-1][1].get("term", 0) > event["term"]:
                    kept.pop()
            case "Follow" if after.get("event") == "Start":
                continue
            case "Follow" if before.get("event") in ("Start", "SeeTerm", "Resign"):
                event["event"] = "IsFollower"
            case "Follow" if before.get("rejections", 0) >= 2:
                event["event"] = "Resign"
            case "CountVote" if event["peer"] == record["$file"]:
                event["event"] = "VoteForSelf"
                del event["peer"]
        kept.append((record, event))
    return kept
