"""The pages, sections and functions that the documents and the sources point to exist."""

import re
from functools import cache
from pathlib import Path

import pytest

from integration.project.clone import DOCUMENTS, files
from integration.support.manual import RUNBOOKS, anchors, runbook_urls, sections
from integration.support.packages import ROOT
from tracegen.cli.ci_job import SUMMARY

LINK = re.compile(r"(?<!\[)\]\(([^)\s]+)[^)]*\)")  # `[](P)` is TLA+
PAGE = re.compile(r"(?<![\w/])docs/[\w/-]+\.md(?:#[\w-]+)?")
"""The pattern with which messages, docstrings, specs and alerts send a reader to the manual."""
SOURCES = ("*.py", "*.js", "*.jinja", "*.json", "*.tla", "*.cfg", "*.toml", "*.yaml", "*.yml", "*.service", "*.proto")
CITED = re.compile(r"https://\S+|\b([\w-]+\.md)\b")
"""The pattern that captures the name of a Markdown file. URLs match without a capture, so they are skipped."""
DEFINED = re.compile(r"`([\w./]+\.py)` `([\w.]+)`")


@cache
def exists(target: str, start: Path) -> bool:
    """Return whether a link of the form FILE, FILE#ANCHOR or #ANCHOR leads somewhere from the file `start`."""
    name, _, anchor = target.partition("#")
    file = start.parent / name if name else start
    return file.exists() and (not anchor or file.suffix != ".md" or anchor in anchors(file.read_text(encoding="utf-8")))


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda file: str(file.relative_to(ROOT)))
def test_links_lead_to_a_file_and_section(document: Path) -> None:
    targets = [target for target in LINK.findall(document.read_text(encoding="utf-8")) if "://" not in target]
    assert [target for target in targets if not exists(target, document)] == []


def test_each_page_and_section_that_a_source_names_exists() -> None:
    named = [(file, page) for file in files(*SOURCES) for page in PAGE.findall(file.read_text(encoding="utf-8"))]
    named = [(file, page) for file, page in named if not file.is_relative_to(ROOT / "integration/stability/fixtures")]
    assert {file.suffix for file, _ in named} >= {".py", ".tla", ".yaml"}
    assert [(file, page) for file, page in named if not exists(page, ROOT / "README.md")] == []


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda file: str(file.relative_to(ROOT)))
def test_functions_are_defined_where_documents_place_them(document: Path) -> None:
    for file, name in DEFINED.findall(document.read_text(encoding="utf-8")):
        source = (ROOT / file).read_text(encoding="utf-8")
        for part in name.split("."):
            assert re.search(rf"^ *(async )?(def|class) {part}\b", source, re.MULTILINE), f"{file} has no {name}"


def test_the_navigation_of_the_website_has_every_page_of_the_manual() -> None:
    """`make dist` fails without this, and the gate does not build the website."""
    navigation = (ROOT / "ci/mkdocs.yml").read_text(encoding="utf-8").partition("\nnav:\n")[2]
    pages = {str(page.relative_to(ROOT / "docs")) for page in (ROOT / "docs").rglob("*.md")}
    assert set(re.findall(r"\S+\.md$", navigation, re.MULTILINE)) == pages


def test_each_alert_links_to_a_runbook_of_its_own_and_each_runbook_has_an_alert() -> None:
    urls, runbooks = runbook_urls(), sections(RUNBOOKS)
    assert urls == {alert: f"{RUNBOOKS}#{alert.lower()}" for alert in urls}
    assert runbooks.keys() == {alert.lower() for alert in urls}
    assert [
        name for name, text in runbooks.items() if "**Check**" not in text or "**It is over when**" not in text
    ] == []


def test_no_source_cites_a_document_that_is_not_in_the_repository() -> None:
    known = {document.name for document in DOCUMENTS} | {SUMMARY}
    packages = ("impl", "checker", "tracegen", "integration", "ci")
    citing = [*DOCUMENTS, *(file for package in packages for file in (ROOT / package).rglob("*.py"))]
    cited = [(file, name) for file in citing for name in CITED.findall(file.read_text(encoding="utf-8"))]
    assert [(file, name) for file, name in cited if name and name not in known] == []
