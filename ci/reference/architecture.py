"""The generator of the diagram in docs/internals/architecture.md, from the layers that import-linter enforces."""

import re
from configparser import ConfigParser
from itertools import zip_longest
from pathlib import Path
from typing import Final

PAGE: Final = "docs/internals/architecture.md"
PACKAGES: Final = ("impl", "tracegen", "checker")
_DIAGRAM: Final = re.compile(r"(?s)(?<=<!-- layers -->\n```\n).*?(?=```)")
_GAP: Final = " " * 5


def layers(root: Path, package: str) -> list[list[str]]:
    """Return the module names in each import layer of a package, top layer first, from `root/.importlinter`."""
    contracts = ConfigParser()
    contracts.read(root / ".importlinter", encoding="utf-8")
    return [line.split(" | ") for line in contracts[f"importlinter:contract:{package}"]["layers"].strip().splitlines()]


def document(root: Path) -> str:
    """Return the text of docs/internals/architecture.md with its diagram of layers regenerated."""
    boxes = [_box(package, layers(root, package)) for package in PACKAGES]
    rows = [
        [cell.ljust(len(box[0])) for cell, box in zip(row, boxes, strict=True)]
        for row in zip_longest(*boxes, fillvalue="")
    ]
    lines = [_GAP.join(row).rstrip() for row in rows]
    lines[1] = "{} ◄── {} ──► {}".format(*rows[1])
    page, count = _DIAGRAM.subn("\n".join((*lines, "")), (root / PAGE).read_text(encoding="utf-8"), count=1)
    assert count == 1, f"{PAGE} has no place for the diagram"
    return page


def _box(title: str, layers: list[list[str]]) -> list[str]:
    texts = [title, *map(" · ".join, layers)]
    width = max(map(len, texts)) + 2
    head, *cells = (f"│{text.center(width)}│" for text in texts)
    return [f"┌{'─' * width}┐", head, f"├{'─' * width}┤", *cells, f"└{'─' * width}┘"]
