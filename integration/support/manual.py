"""The sections of the manual's pages, and the commands in them, for tests that follow the manual."""

import re

import yaml

from integration.support.packages import ROOT

ALERTS = ROOT / "examples/deploy/monitoring/alerts.yaml"
RUNBOOKS = "docs/operate/runbooks.md"
_BLOCK = re.compile(r"^ *```\w*\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def runbook_urls() -> dict[str, str]:
    """Return a mapping from each example alert's name to its `runbook_url`, or to "" if it has none."""
    rules = [rule for group in yaml.safe_load(ALERTS.read_bytes())["groups"] for rule in group["rules"]]
    return {rule["alert"]: rule["annotations"].get("runbook_url", "") for rule in rules}


def sections(page: str) -> dict[str, str]:
    """Return the text under each subheading of a Markdown page, keyed by the heading's anchor.

    `page` is relative to the repository's root.
    """
    _, *parts = re.split(r"^##+ (.+)\n", (ROOT / page).read_text(encoding="utf-8"), flags=re.MULTILINE)
    return dict(zip(map(_anchor, parts[::2]), parts[1::2], strict=True))


def anchors(markdown: str) -> set[str]:
    """Return the anchors of all headings in a Markdown text."""
    return set(map(_anchor, re.findall(r"^#+ (.+)$", _BLOCK.sub("", markdown), re.MULTILINE)))


def commands(url: str, after: str = "") -> list[str]:
    """Return the command lines of the first code block after the text `after` in a section of the manual.

    `url` has the form `PAGE#ANCHOR`. Continuation lines are joined. An assertion fails if there is no such block.
    """
    page, _, anchor = url.partition("#")
    text = sections(page)[anchor]
    block = _BLOCK.search(text, text.find(after)) if after in text else None
    assert block, f"{url} has no commands after {after!r}"
    return [line.strip() for line in block[1].replace("\\\n", " ").splitlines()]


def _anchor(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-")
