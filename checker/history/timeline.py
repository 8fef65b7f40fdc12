"""Lays out a history over time: operations as bars, faults as bands behind them."""

from collections.abc import Sequence
from typing import Final

from checker.history.history import Fault, History, Operation
from checker.report.picture import Label, Picture, Rect, TimeAxis

WIDTH: Final = 1180.0
LEFT: Final = 130.0
RIGHT: Final = WIDTH - 36
LANE_HEIGHT: Final = 16.0
WITNESS_HEIGHT: Final = 34.0
BARS_MAX: Final = 2500
LANES_MAX: Final = 40
CAPTION_CHARACTERS_MAX: Final = 76
HUES: Final = 6
_CSS: Final = {"ok": "op get", "refused": "op delete failed", "unknown": "op unknown"}


def interval(start_us: int, end_us: int | None) -> str:
    """Two times of the history's clock, in seconds."""
    return f"{start_us / 1e6:.6f} s to " + ("the end" if end_us is None else f"{end_us / 1e6:.6f} s")


def caller(operation: Operation) -> str:
    """The client, and the node that it asked."""
    return operation.client + (f" at {operation.node}" if operation.node else "")


def fault_label(fault: Fault) -> str:
    """The fault, and the nodes that it hit."""
    return " ".join((fault.name, *fault.nodes))


def faults_during(operations: Sequence[Operation], faults: Sequence[Fault]) -> list[Fault]:
    """The faults that were in force at some time between the first and the last of these operations."""
    start_us, end_us = _span(operations)
    return [each for each in faults if each.start_us <= end_us and (each.end_us is None or each.end_us >= start_us)]


def draw_witness(witness: Sequence[Operation], faults: Sequence[Fault]) -> Picture:
    """One captioned row for each operation."""
    shown = witness[-LANES_MAX:]
    picture, axis, top = _frame(shown, faults, WITNESS_HEIGHT * len(shown), "The operations that cannot be explained")
    for row, operation in enumerate(shown):
        y = top + WITNESS_HEIGHT * row
        bar = _bar(operation, axis, y + 19, "op suspect" if operation.outcome == "ok" else _CSS[operation.outcome])
        caption = str(operation)
        if len(caption) > CAPTION_CHARACTERS_MAX:
            caption = caption[:CAPTION_CHARACTERS_MAX] + "…"
        x, css = (bar.x, "id") if bar.x < (LEFT + RIGHT) / 2 else (bar.x + bar.width, "id end")
        picture.rects.append(bar)
        picture.labels += [Label(LEFT - 10, y + 28, caller(operation), "lane end"), Label(x, y + 14, caption, css)]
    return picture


def draw_run(history: History, suspects: Sequence[Operation]) -> Picture:
    """One lane for each client, with an even sample of the operations and all `suspects`."""
    sample = history.operations[:: len(history.operations) // BARS_MAX + 1]
    shown = [*suspects, *sample]
    clients = list(dict.fromkeys(each.client for each in shown))[:LANES_MAX]
    clients.sort(key=lambda client: (len(client), client))
    picture, axis, top = _frame(shown, history.faults, LANE_HEIGHT * len(clients), "Faults and operations over time")
    lanes = {client: top + LANE_HEIGHT * row for row, client in enumerate(clients)}
    picture.labels += [Label(LEFT - 10, y + 12, client, "lane small end") for client, y in lanes.items()]
    styled = [(each, _CSS[each.outcome]) for each in sample] + [(each, "op suspect") for each in suspects]
    picture.rects += [_bar(each, axis, lanes[each.client] + 3, css) for each, css in styled if each.client in lanes]
    return picture


def _span(operations: Sequence[Operation]) -> tuple[int, int]:
    times = [at_us for each in operations for at_us in (each.invoke_us, each.return_us) if at_us is not None]
    return min(times, default=0), max(times, default=0)


def _frame(
    operations: Sequence[Operation], faults: Sequence[Fault], height: float, describes: str
) -> tuple[Picture, TimeAxis, float]:
    """A picture with its axis and a lane for each kind of fault, and the y at which `height` is left free."""
    during = faults_during(operations, faults)
    names = list(dict.fromkeys(fault.name for fault in during))
    top = LANE_HEIGHT * len(names) + 4
    picture = Picture(WIDTH, top + height + 22, describes)
    axis = TimeAxis(*_span(operations), LEFT, RIGHT)
    axis.draw(picture, 0, top + height)
    picture.labels += [Label(LEFT - 10, LANE_HEIGHT * row + 12, name, "fault end") for row, name in enumerate(names)]
    for fault in during:
        row = names.index(fault.name)
        x, width = _extent(axis, fault.start_us, fault.end_us)
        title = f"{fault_label(fault)}, {interval(fault.start_us, fault.end_us)}"
        picture.rects.append(Rect(x, top, width, height, f"shade hue{row % HUES}", title))
        picture.rects.append(Rect(x, LANE_HEIGHT * row + 1, width, LANE_HEIGHT - 2, f"band hue{row % HUES}", title))
        picture.labels.append(Label(x + 3, LANE_HEIGHT * row + 12, " ".join(fault.nodes), "fault"))
    return picture, axis, top


def _extent(axis: TimeAxis, start_us: int, end_us: int | None) -> tuple[float, float]:
    x = axis.x(start_us)
    return x, max(round((axis.right if end_us is None else axis.x(end_us)) - x, 1), 2.0)


def _bar(operation: Operation, axis: TimeAxis, y: float, css: str) -> Rect:
    x, width = _extent(axis, operation.invoke_us, operation.return_us)
    return Rect(x, y, width, 10, css, f"{operation.key} {operation}".strip())
