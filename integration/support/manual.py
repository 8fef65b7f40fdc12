"""The sections of the manual's pages, and the commands in them, for tests that follow the manual."""

import re

import yaml

from integration.support.packages import ROOT

ALERTS = ROOT / "examples/deploy/monitoring/alerts.yaml"
RUNBOOKS = "docs/operate/runbooks.md"
_BLOCK = re.compile(r"^ *```\w*\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def runbook_urls() -> dict[str, str]:
    """The `runbook_url` of each alert, by its name; "" if it has none."""
    rules = [rule for group in yaml.safe_load(ALERTS.read_bytes())["groups"] for rule in group["rules"]]
    return {rule["alert"]: rule["annotations"].get("runbook_url", "") for rule in rules}


def sections(page: str) -> dict[str, str]:
    """The text below each heading of a page, by its anchor. `page` is a path in the repository."""
    _, *parts = re.split(r"^##+ (.+)\n", (ROOT / page).read_text(encoding="utf-8"), flags=re.MULTILINE)
    anchors = (re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in parts[::2])
    return dict(zip(anchors, parts[1::2], strict=True))


def commands(url: str, after: str = "") -> list[str]:
    """The lines of the first block in the section `PAGE#ANCHOR` that follows the words `after`."""
    page, _, anchor = url.partition("#")
    text = sections(page)[anchor]
    block = _BLOCK.search(text, text.find(after)) if after in text else None
    assert block, f"{url} has no commands after {after!r}"
    return [line.strip() for line in block[1].replace("\\\n", " ").splitlines()]
