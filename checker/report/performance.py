"""Plots the latency and the throughput of a history's operations over time, by outcome.

Every operation counts, so no outlier is lost. Operations that would be drawn at the same spot share one dot, so the
size of a plot does not grow with the history.
"""

import math
from collections import Counter
from collections.abc import Sequence
from itertools import product
from typing import Final

from checker.operations import Operation
from checker.report.picture import Label, Line, Path, Picture, TimeAxis

HEIGHT: Final = 170
"""The height of one plot."""
MARGIN: Final = 30
"""The space above a plot's scale, for its title."""
DOT_SPACING: Final = 3
INTERVALS_MAX: Final = 100
OUTCOMES: Final = {"ok": "ok", "declined": "declined", "failed": "error", "unknown": "outcome unknown"}
"""The legend's words for each CSS class, in the order of drawing. Errors are drawn over successes."""


def draw_latency(picture: Picture, axis: TimeAxis, top: float, operations: Sequence[Operation]) -> None:
    """Draw each operation at the time of its request, on a logarithmic scale. Those that never ended are on top."""
    latencies_us = {each.return_us - each.invoke_us for each in operations if each.return_us is not None} or {1}
    low = math.floor(math.log10(max(min(latencies_us), 1)))
    high = max(math.ceil(math.log10(max(*latencies_us, 1))), low + 1)
    rows = (HEIGHT - MARGIN) / DOT_SPACING / (high - low)  # for a factor of ten
    row_of = {us: round((math.log10(max(us, 1)) - low) * rows) for us in latencies_us}
    endless = round((HEIGHT - MARGIN / 2) / DOT_SPACING)
    start_us, columns = axis.start_us, (axis.right - axis.left) / DOT_SPACING / axis.span_us  # for a microsecond
    dots = {
        (
            _outcome(each),
            int((each.invoke_us - start_us) * columns),
            endless if each.return_us is None else row_of[each.return_us - each.invoke_us],
        )
        for each in operations
    }
    scale = {(power - low) * rows * DOT_SPACING: _power_of_ten(power) for power in range(low, high + 1)}
    if any(row == endless for _, _, row in dots):
        scale[endless * DOT_SPACING] = "no response"
    _draw_scale(picture, axis, top, "latency", scale)
    for outcome in OUTCOMES:
        own = sorted((column, row) for each, column, row in dots if each == outcome)
        steps = (f"M{axis.left + column * DOT_SPACING:g} {top + HEIGHT - row * DOT_SPACING:g}h0" for column, row in own)
        picture.paths += [Path("".join(steps), f"latency {outcome}")] if own else []


def draw_throughput(picture: Picture, axis: TimeAxis, top: float, operations: Sequence[Operation]) -> None:
    """Draw the operations that ended per second. One that never ended counts at the time of its request."""
    intervals = min(max(len(operations) // 5, 1), INTERVALS_MAX)
    start_us, width_us = axis.start_us, axis.span_us / intervals
    counts = Counter(
        (_outcome(each), int(((each.invoke_us if each.return_us is None else each.return_us) - start_us) / width_us))
        for each in operations
    )
    for outcome in OUTCOMES:  # the very end of the axis belongs to the last interval
        counts[outcome, intervals - 1] += counts.pop((outcome, intervals), 0)
    peak = max(counts.values()) * 1e6 / width_us
    power = 10.0 ** math.floor(math.log10(peak))
    limit = next(digit * power for digit in (1, 2, 3, 4, 6, 8, 10) if digit * power >= peak)
    scale = {share * (HEIGHT - MARGIN): f"{share * limit:,.10g}" for share in (0, 0.5, 1)}
    _draw_scale(picture, axis, top, "operations per second", scale)
    for outcome in OUTCOMES:
        shares = [counts[outcome, number] * 1e6 / width_us / limit for number in range(intervals)]
        corners = (
            f"{axis.x(start_us + (number + side) * width_us)} {top + HEIGHT - share * (HEIGHT - MARGIN):.1f}"
            for (number, share), side in product(enumerate(shares), (0, 1))
        )
        picture.paths += [Path("M" + "L".join(corners), f"throughput {outcome}")] if any(shares) else []


def _outcome(operation: Operation) -> str:
    return "declined" if operation.outcome == "failed" and not operation.error else operation.outcome


def _power_of_ten(power: int) -> str:
    """Format a duration of 10 to this power of microseconds."""
    unit = min(power // 3, 2)
    return f"{10 ** (power - 3 * unit):,} {('µs', 'ms', 's')[unit]}"


def _draw_scale(picture: Picture, axis: TimeAxis, top: float, title: str, scale: dict[float, str]) -> None:
    """Draw a plot's title, and a labelled line at each height of `scale`."""
    picture.labels.append(Label(0, top + 10, title, "lane"))
    for height, text in scale.items():
        y = round(top + HEIGHT - height, 1)
        picture.lines.append(Line(axis.left, y, axis.right, y, "grid"))
        picture.labels.append(Label(axis.left - 10, y + 4, text, "axis end"))
