"""Lays out the pictures of a report: the whole run, its latency and throughput, and the witness of an anomaly."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from checker.operations import Fault, History, Operation
from checker.report import performance
from checker.report.evidence import Evidence
from checker.report.picture import Dot, Label, Line, Picture, Rect, TimeAxis
from checker.verdict import Anomaly

WIDTH: Final = 1180.0
LEFT: Final = 130.0
RIGHT: Final = WIDTH - 36
LANE_HEIGHT: Final = 16.0
NODE_HEIGHT: Final = 26.0
WITNESS_HEIGHT: Final = 34.0
BARS_MAX: Final = 2500
LANES_MAX: Final = 40
NEIGHBOURS_MAX: Final = 12
CAPTION_CHARACTERS_MAX: Final = 76
HUES: Final = 6


def interval(start_us: int, end_us: int | None, digits: int = 6) -> str:
    """Format a time interval, such as "1.5 s to 2.0 s". If `end_us` is None, the text ends with "to the end"."""
    return f"{start_us / 1e6:.{digits}f} s to " + ("the end" if end_us is None else f"{end_us / 1e6:.{digits}f} s")


def caller(operation: Operation) -> str:
    """Return the client of an operation and the node that it called, such as "c1 at n2"."""
    return operation.client + (f" at {operation.node}" if operation.node else "")


def faults_during(operations: Sequence[Operation], faults: Sequence[Fault]) -> list[Fault]:
    """Return the faults that were active at some time between the first and the last of these operations."""
    start_us, end_us = _span(operations)
    return [each for each in faults if each.start_us <= end_us and (each.end_us is None or each.end_us >= start_us)]


class Timeline:
    """The layout of a run over time, with faults as bands, events as ticks and operations as bars.

    `sample` has the operations that are drawn. A long run is thinned out evenly, and operations with an unknown outcome
    have a quota of their own. `hues` maps each function, such as "put", to the CSS class of its colour.
    `has_durations` is false if there are no operations, or if their times only number the entries of a history that
    was recorded without a clock.
    """

    def __init__(self, evidence: Evidence, describe: Callable[[Operation], str]) -> None:
        operations = evidence.history.operations
        unknown = [each for each in operations if each.outcome == "unknown"]
        known = [each for each in operations if each.outcome != "unknown"]
        self.sample = unknown[:: 2 * len(unknown) // BARS_MAX + 1] + known[:: len(known) // BARS_MAX + 1]
        self.hues = _hues(sorted({each.function for each in self.sample}))
        self._evidence = evidence
        self._fault_hues = _hues(map(_kind, evidence.history.faults))
        self._describe = describe
        times_us = [at_us for fault in evidence.history.faults for at_us in (fault.start_us, fault.end_us)]
        if evidence.run.epoch_ms_at_zero_us is not None or not operations:
            times_us += [evidence.at_us(event.time_ms) for event in evidence.events]
        self._axis = TimeAxis(*_span(operations, times_us), LEFT, RIGHT)
        entries = 2 * len(operations) + 4 * len(evidence.history.faults)
        self.has_durations = bool(operations) and self._axis.span_us > entries

    def draw_run(self, anomalies: Sequence[Anomaly]) -> Picture:
        """Return a picture of the whole run, with a lane for each node and client, and `anomalies` highlighted."""
        evidence, faults = self._evidence, self._evidence.history.faults
        suspects = [operation for anomaly in anomalies for operation in anomaly.witness]
        clients = list(dict.fromkeys(each.client for each in (*suspects, *self.sample)))[:LANES_MAX]
        clients.sort(key=lambda client: (len(client), client))
        nodes = sorted({*evidence.run.nodes, *(event.node for event in evidence.events)})
        axis = self._axis
        height = NODE_HEIGHT * len(nodes) + LANE_HEIGHT * len(clients)
        picture, top = self._frame(axis, faults, height, "Faults, events and operations over time")
        for row, node in enumerate(nodes):
            self._draw_node(picture, axis, node, top + NODE_HEIGHT * (row + 0.5), anomalies)
        for row, client in enumerate(clients):
            y = top + NODE_HEIGHT * len(nodes) + LANE_HEIGHT * row
            picture.labels.append(Label(LEFT - 10, y + 12, f"client {client}", "lane small end"))
            for operations in (self.sample, suspects):
                own = (each for each in operations if each.client == client)
                picture.rects += [self._bar(each, axis, y + 3, operations is suspects) for each in own]
        return picture

    def draw_performance(self) -> Picture:
        """Return plots of latency and throughput, on the time axis of `draw_run`. Requires `has_durations`."""
        history, height = self._evidence.history, performance.HEIGHT + 14
        picture, top = self._frame(self._axis, history.faults, 2 * height, "Latency and throughput over time")
        performance.draw_latency(picture, self._axis, top, history.operations)
        performance.draw_throughput(picture, self._axis, top + height + 8, history.operations)
        return picture

    def draw_witness(self, anomaly: Anomaly) -> Picture:
        """Return a picture of the operations that show an anomaly, and of the nearest others on the same key."""
        history, witness = self._evidence.history, anomaly.witness[-LANES_MAX:]
        rows = sorted((*witness, *_neighbours(anomaly, history)), key=lambda each: each.invoke_us)
        axis, height = TimeAxis(*_span(rows), LEFT, RIGHT), WITNESS_HEIGHT * len(rows)
        picture, top = self._frame(axis, faults_during(rows, history.faults), height, "The operations of the anomaly")
        for row, operation in enumerate(rows):
            y = top + WITNESS_HEIGHT * row
            bar = self._bar(operation, axis, y + 19, operation in witness)
            x, css = (bar.x, "id") if bar.x < (LEFT + RIGHT) / 2 else (bar.x + bar.width, "id end")
            picture.rects.append(bar)
            picture.labels.append(Label(LEFT - 10, y + 28, operation.client, "lane end"))
            picture.labels.append(Label(x, y + 14, _cut(self._describe(operation), CAPTION_CHARACTERS_MAX), css))
        return picture

    def _frame(self, axis: TimeAxis, faults: Sequence[Fault], height: float, describes: str) -> tuple[Picture, float]:
        """Return a picture with a time axis and the faults, and the y coordinate of a free area of `height`."""
        lanes = {kind: LANE_HEIGHT * row for row, kind in enumerate(dict.fromkeys(map(_kind, faults)))}
        top = LANE_HEIGHT * len(lanes) + 4
        picture = Picture(WIDTH, top + height + 22, describes)
        axis.draw(picture, 0, top + height)
        picture.labels += [Label(LEFT - 10, y + 12, kind, "fault end") for kind, y in lanes.items()]
        for fault in faults:
            band = self._band(fault, axis, lanes[_kind(fault)] + 1, LANE_HEIGHT - 2, "band")
            picture.rects += [self._band(fault, axis, top, height, "shade"), band]
            picture.labels.append(Label(band.x + 3, band.y + 11, str(fault).removeprefix(_kind(fault)), "fault"))
        return picture, top

    def _draw_node(self, picture: Picture, axis: TimeAxis, node: str, y: float, anomalies: Sequence[Anomaly]) -> None:
        evidence = self._evidence
        picture.labels.append(Label(LEFT - 10, y + 4, f"node {node}", "lane end"))
        picture.lines.append(Line(LEFT, y, RIGHT, y, "track"))
        for fault in evidence.history.faults:
            if node in (fault.nodes or sum(fault.links, ())):
                picture.rects.append(self._band(fault, axis, y - NODE_HEIGHT / 2 + 2, NODE_HEIGHT - 4, "band"))
        for event in (each for each in evidence.events if each.node == node):
            x, title = axis.x(evidence.at_us(event.time_ms)), f"{node}.{event.incarnation}.{event.seq} {event.event}"
            picture.lines.append(Line(x, y - 6, x, y + 6, "tick start" if event.seq == 1 else "tick", title))
        for refused in (each.event for each in anomalies if each.event and each.event.id.startswith(f"{node}.")):
            if not refused.time_ms:
                continue
            x = axis.x(evidence.at_us(refused.time_ms))
            picture.lines.append(Line(x, 0, x, picture.height - 22, "refused"))
            picture.dots.append(Dot(x, y, 5, "refused", f"refused: {refused.id} {refused.action}"))

    def _band(self, fault: Fault, axis: TimeAxis, y: float, height: float, css: str) -> Rect:
        x, width = axis.extent(fault.start_us, fault.end_us)
        title = f"{fault}, {interval(fault.start_us, fault.end_us)}; {fault.detail}"
        return Rect(x, y, width, height, f"{css} {self._fault_hues[_kind(fault)]}", title)

    def _bar(self, operation: Operation, axis: TimeAxis, y: float, is_suspect: bool) -> Rect:
        x, width = axis.extent(operation.invoke_us, operation.return_us)
        colour = "suspect" if is_suspect else self.hues.get(operation.function, "hue0")
        title = f"{operation.key} {self._describe(operation)}, {interval(operation.invoke_us, operation.return_us)}"
        return Rect(x, y, width, 10, f"op {colour} {operation.outcome}", title.strip())


def _neighbours(anomaly: Anomaly, history: History) -> list[Operation]:
    start_us, end_us = _span(anomaly.witness)
    ids = {each.id for each in anomaly.witness}

    def distance_us(operation: Operation) -> int:
        return max(start_us - operation.invoke_us, (operation.return_us or operation.invoke_us) - end_us, 0)

    others = (each for each in history.operations if anomaly.key and each.key == anomaly.key and each.id not in ids)
    near = (each for each in others if distance_us(each) <= end_us - start_us)
    return sorted(near, key=distance_us)[:NEIGHBOURS_MAX]


def _span(operations: Sequence[Operation], more_us: Iterable[int | None] = ()) -> tuple[int, int]:
    ends_us = (at_us for each in operations for at_us in (each.invoke_us, each.return_us))
    times_us = [at_us for at_us in (*ends_us, *more_us) if at_us is not None]
    return min(times_us, default=0), max(times_us, default=0)


def _hues(names: Iterable[str]) -> dict[str, str]:
    return {name: f"hue{number % HUES}" for number, name in enumerate(dict.fromkeys(names))}


def _kind(fault: Fault) -> str:
    return fault.kind or fault.name


def _cut(text: str, characters_max: int) -> str:
    return text if len(text) <= characters_max else text[: characters_max - 1] + "…"
