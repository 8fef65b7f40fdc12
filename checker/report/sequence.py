"""Draws a finding as a sequence diagram of the clients and the bucket, as text and as a picture.

Both have a lane for each client and one for the bucket. The words stand beside the lanes, because keys are long.
"""

from textwrap import wrap
from typing import Final

from checker.report.picture import Dot, Label, Line, Picture, Rect
from checker.support.terminal import one_line
from checker.verdict import DiagramRow, Finding
from checker.verdict.scope import counted

WIDTH: Final = 1120
LANE_WIDTH_MIN: Final = 76
LINE_HEIGHT: Final = 17
ROW_PADDING: Final = 8
CHARACTER_WIDTH: Final = 8
_ARROWS: Final = {"request": "├─>│", "response": "│<─┤", "exchange": "│<>│", "lost": "│x─┤"}
"""The first two and the last two characters of each kind of arrow."""


def facts(finding: Finding) -> dict[str, str]:
    """Return the statements that accompany the diagram, by label."""
    return {
        "promise": finding.promise,
        "schedule": "\n".join(finding.schedule),
        "allowed": "S3 may behave this way: TLC accepted the bucket's log against the specification of S3.",
        "reproduced": f"in {finding.reproduced} of {counted(finding.attempts, 'run')}",
        "replay": finding.replay,
    }


def caption(finding: Finding) -> str:
    """Return the sentences that say how to read the diagram."""
    omitted = f" The diagram leaves out {counted(finding.omitted, 'other request')}." if finding.omitted else ""
    return f"Time runs downwards.{omitted}"


def as_text(finding: Finding) -> str:
    """Return the diagram and its caption for a terminal."""
    lanes = _lanes(finding)
    width = max(map(len, lanes)) + 1
    lines = ["".join(lane.ljust(width) for lane in lanes).rstrip()]
    for row in finding.rows:
        cells = list((" " * (width - 1)).join("│" * len(lanes)))
        client = lanes.index(row.client) * width
        if arrow := _ARROWS.get(row.kind):
            cells[client:] = arrow[:2] + "─" * (len(cells) - client - len(arrow)) + arrow[2:]
        else:
            cells[client if row.kind == "client" else -1] = "●"
        lines.append(f"  {''.join(cells)}  {_words(row)}")
    return "\n".join([*lines, caption(finding)])


def draw(finding: Finding) -> Picture:
    """Return the diagram as a picture."""
    lanes = _lanes(finding)
    widths = [max(LANE_WIDTH_MIN, CHARACTER_WIDTH * (len(lane) + 2)) for lane in lanes]
    xs = [sum(widths[:number]) + width / 2 for number, width in enumerate(widths)]
    left = sum(widths)
    picture = Picture(max(WIDTH, 2 * left), 32, "A sequence diagram of the clients and the bucket")
    for row in finding.rows:
        lines = wrap(_words(row), int(picture.width - left) // CHARACTER_WIDTH)
        top, height = picture.height, len(lines) * LINE_HEIGHT + ROW_PADDING
        if row.fault:
            picture.rects.append(Rect(0, top, picture.width, height, "row refused"))
        _draw_symbol(picture, row, xs[lanes.index(row.client)], xs[-1], top + (LINE_HEIGHT + ROW_PADDING) / 2)
        css = "kind refused" if row.fault else "kind" if row.kind == "client" else ""
        picture.labels += (Label(left, top + number * LINE_HEIGHT, line, css) for number, line in enumerate(lines, 1))
        picture.height += height
    picture.labels += (Label(x, 22, lane, "lane middle") for x, lane in zip(xs, lanes, strict=True))
    picture.lines[:0] = (Line(x, 30, x, picture.height, "track") for x in xs)
    return picture


def _draw_symbol(picture: Picture, row: DiagramRow, client: float, bucket: float, y: float) -> None:
    tone = " refused" if row.fault else ""
    arrow = _ARROWS.get(row.kind)
    if not arrow:
        picture.dots.append(Dot(client if row.kind == "client" else bucket, y, 4, f"event{tone}"))
        return
    start = client + 16 if "x" in arrow else client
    picture.lines.append(Line(start, y, bucket, y, f"edge{tone}"))
    for sign, tip, back in ((">", bucket, -8), ("<", start, 8), ("x", start, 4), ("x", start, -4)):
        if sign in arrow:
            picture.lines += (Line(tip, y, tip + back, y + side, f"edge{tone}") for side in (-4, 4))


def _lanes(finding: Finding) -> list[str]:
    return [*dict.fromkeys(row.client for row in finding.rows), "bucket"]


def _words(row: DiagramRow) -> str:
    return one_line(row.text + (f"  [fault: {row.fault}]" if row.fault else ""))
