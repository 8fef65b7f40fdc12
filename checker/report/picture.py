"""The shapes that timeline.py lays out and the SVG template draws. Coordinates are pixels from the top left."""

from dataclasses import dataclass, field
from typing import Final

NICE_STEPS_US: Final = tuple(
    digit * 10**power for power in range(1, 11) for digit in (1, 2, 5)
)  # 10 microseconds to hours


@dataclass(frozen=True, slots=True)
class Rect:
    x: float
    y: float
    width: float
    height: float
    css: str
    title: str = ""


@dataclass(frozen=True, slots=True)
class Line:
    x1: float
    y1: float
    x2: float
    y2: float
    css: str
    title: str = ""


@dataclass(frozen=True, slots=True)
class Dot:
    x: float
    y: float
    radius: float
    css: str
    title: str = ""


@dataclass(frozen=True, slots=True)
class Path:
    """Many points or segments in one element. `commands` is in the syntax of SVG's attribute `d`."""

    commands: str
    css: str


@dataclass(frozen=True, slots=True)
class Label:
    x: float
    y: float
    text: str
    css: str = ""


@dataclass(slots=True)
class Picture:
    """The shapes of one SVG image, drawn in this order: rectangles, lines, paths, dots, labels."""

    width: float
    height: float
    describes: str
    rects: list[Rect] = field(default_factory=list)
    lines: list[Line] = field(default_factory=list)
    paths: list[Path] = field(default_factory=list)
    dots: list[Dot] = field(default_factory=list)
    labels: list[Label] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class TimeAxis:
    """A linear mapping from microseconds on the run's clock to x coordinates between `left` and `right`."""

    start_us: int
    end_us: int
    left: float
    right: float

    @property
    def span_us(self) -> int:
        """The length of the axis, which is at least 1."""
        return max(self.end_us - self.start_us, 1)

    def x(self, at_us: float) -> float:
        """Return the x coordinate of a time. A time outside the axis is moved to the nearer end."""
        share = (at_us - self.start_us) / self.span_us
        return round(self.left + (self.right - self.left) * min(max(share, 0.0), 1.0), 1)

    def extent(self, start_us: int, end_us: int | None) -> tuple[float, float]:
        """Return the x coordinate and the width of a time interval, which is at least 2 pixels wide.

        If `end_us` is None, the interval reaches the end of the axis.
        """
        x = self.x(start_us)
        return x, max(round((self.right if end_us is None else self.x(end_us)) - x, 1), 2.0)

    def ticks_us(self, wanted: int = 9) -> list[int]:
        """Return about `wanted` evenly spaced round times on the axis, in microseconds."""
        step_us = next((step for step in NICE_STEPS_US if self.span_us / step <= wanted), self.span_us // wanted)
        first = -(-self.start_us // step_us)
        return [number * step_us for number in range(first, self.end_us // step_us + 1)]

    def draw(self, picture: Picture, top: float, bottom: float) -> None:
        """Draw vertical lines at round times, labelled below."""
        for at_us in self.ticks_us():
            picture.lines.append(Line(self.x(at_us), top, self.x(at_us), bottom, "grid"))
            picture.labels.append(Label(self.x(at_us), bottom + 14, seconds(at_us), "axis middle"))


def seconds(at_us: int) -> str:
    """Format microseconds as seconds without trailing zeros, such as "1.25 s"."""
    return f"{at_us / 1e6:.6f}".rstrip("0").rstrip(".") + " s"
