"""Turns the logs of a replica set into the events that manifest.toml replays against RaftMongo.tla.

Each event has the `term` and the `index` of an entry of the oplog, and took effect between its `start` and its `end`.
mongod has no indices, so an entry's index is the rank of its optime among those that the events name.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

Record = dict[str, Any]


class Message:
    """The ids of the messages that are read."""

    NEW_CONFIG = 21392
    SELF_IN_CONFIG = 21393
    STATE_TRANSITION = 21358
    VOTE_RESPONSE = 51799
    CAUGHT_UP = 21551  # the winner of an election copies no more entries
    FETCH_STARTED = 21111
    BATCH_FETCHED = 21096
    PROGRESS_REPORT = 21587
    HEARTBEAT_RESPONSE = 24097
    COMMIT_POINT = 21826
    ROLLBACK_COMMON_POINT = 21607


class OpTime(NamedTuple):
    """The identity of an entry of the oplog. Entries from before the first election have the term -1."""

    term: int
    seconds: int = 0
    increment: int = 0


class Step(NamedTuple):
    """An event whose entry has no index yet. `fields` adds to its fields, or replaces them."""

    record: Record
    event: str
    entry: OpTime
    fields: Mapping[str, object] = {}


def convert(records: Sequence[Record]) -> Iterator[tuple[Record, Record]]:
    """Yield the events of a whole run, each with the record that reports it."""
    nodes = {each["attr"]["hostAndPort"]: each["$file"] for each in records if each["id"] == Message.SELF_IN_CONFIG}
    config = next(each["attr"]["config"] for each in records if each["id"] == Message.NEW_CONFIG)
    steps = [
        step
        for member in config["members"]
        for step in _steps([each for each in records if each["$file"] == nodes[member["host"]]], member, config, nodes)
        if step.entry.term > 0 or step.event == "Elected"
    ]
    entries = sorted({step.entry for step in steps if step.entry.term > 0 and step.event != "Stepdown"})
    indices = {entry: index for index, entry in enumerate(entries, 1)}
    last_of_term = {entry.term: entry for entry in entries} | _last_kept(steps)
    first_copied = _first_copied(steps, entries)
    for record, event, entry, fields in steps:
        start = end = _time(record)
        if event == "Stepdown":  # Others may report a primary's last entries after it has stepped down.
            entry = last_of_term.get(entry.term, entry)
        elif event == "Holds":
            entry = min(entry, last_of_term[entry.term])
        elif event == "Commit":  # A paused primary reads its acknowledgements after it has been replaced.
            start = min(end, first_copied.get(entry, end))
        position = {"term": entry.term, "index": indices.get(entry, 0)}
        yield record, {"event": event, **position, "start": start, "end": end, **fields}


def _steps(log: Sequence[Record], member: Record, config: Record, nodes: Mapping[str, str]) -> Iterator[Step]:
    """Yield the steps in the log of one member. `nodes` has the name of the node at each address.

    The winner of an election may still copy entries before it writes. The spec's primaries never copy, so `Elected`
    comes after this catch-up, and both may have taken effect at any time since the deciding vote.
    """
    counted = "durableOpTime" if config["writeConcernMajorityJournalDefault"] else "writtenOpTime"
    fetched = held = OpTime(-1)
    election: Record = {}
    catch_up: Record = {}
    is_primary = False
    for record in log:
        attributes, reported = record.get("attr", {}), held
        match record["id"]:
            case Message.VOTE_RESPONSE if attributes.get("vote") == "yes" and not attributes["dryRun"]:
                election = {"term": attributes["term"], "voter": nodes[attributes["from"]], "start": _time(record)}
            case Message.STATE_TRANSITION:
                if is_primary:  # also the first transition after a crash
                    yield Step(record, "Stepdown", OpTime(election["term"]))
                is_primary = False
                catch_up = {"start": election["start"]} if attributes["newState"] == "PRIMARY" else {}
            case Message.CAUGHT_UP:
                if fetched != held:
                    yield Step(record, "Holds", fetched, catch_up)
                yield Step(record, "Elected", fetched, election)
                is_primary = True
            case Message.FETCH_STARTED | Message.BATCH_FETCHED:
                fetched = _optime(attributes["lastOpTimeFetched"])
            case Message.PROGRESS_REPORT:
                for each in attributes["commandRequest"]["optimes"]:
                    reported = _optime(each[counted]) if each["memberId"] == member["_id"] else reported
            case Message.HEARTBEAT_RESPONSE if counted in attributes["response"]:
                reported = _optime(attributes["response"][counted])
            case Message.COMMIT_POINT:
                point = _optime(attributes["_lastCommittedOpTimeAndWallTime"])
                yield Step(record, "Commit" if is_primary and point.term == election["term"] else "Learn", point)
            case Message.ROLLBACK_COMMON_POINT:
                yield Step(record, "Rollback", _optime(attributes["commonPointOpTime"]))
        if reported != held and not is_primary:
            held = reported
            yield Step(record, "Holds", held, catch_up)


def _last_kept(steps: Sequence[Step]) -> dict[int, OpTime]:
    """Return the last entry of each term that is known from more than a secondary's report.

    A secondary may copy an entry before the primary has it on disk, and the primary may then lose it in a crash. The
    spec has no such step. So if nothing else becomes of that entry, it is treated as if it had never been written.
    """
    primaries = {(step.record["$file"], step.fields["term"]) for step in steps if step.event == "Elected"}
    kept = [
        step.entry
        for step in steps
        if step.event != "Stepdown" and (step.event != "Holds" or (step.record["$file"], step.entry.term) in primaries)
    ]
    return {entry.term: entry for entry in sorted(kept)}


def _first_copied(steps: Sequence[Step], entries: Sequence[OpTime]) -> dict[OpTime, str]:
    """Return the time at which a secondary first reported each of the sorted entries, or a later entry."""
    times: dict[OpTime, str] = {}
    unreported = list(reversed(entries))
    for step in sorted((step for step in steps if step.event == "Holds"), key=lambda step: _time(step.record)):
        while unreported and unreported[-1] <= step.entry:
            times[unreported.pop()] = _time(step.record)
    return times


def _time(record: Record) -> str:
    """Return the time of a line. The plug-in has mongod log in UTC, so these texts sort by time."""
    return str(record["t"]["$date"])


def _optime(logged: str | Record) -> OpTime:
    """Read an optime, which mongod logs as an object or as a text such as `{ ts: Timestamp(1799443680, 13), t: 1 }`."""
    if isinstance(logged, str):
        seconds, increment, term = map(int, re.findall(r"-?\d+", logged)[:3])
        return OpTime(term, seconds, increment)
    return OpTime(logged["t"], logged["ts"]["$timestamp"]["t"], logged["ts"]["$timestamp"]["i"])
