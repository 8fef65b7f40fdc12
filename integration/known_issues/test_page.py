"""The entries of docs/known-issues.md match the expected failures in this folder."""

import ast
import re
from pathlib import Path

FOLDER = Path(__file__).parent
UNTESTED = "## Defects that cannot be shown deterministically"


def test_each_known_issue_has_an_expected_failure_unless_it_cannot_be_shown_deterministically() -> None:
    tested, _, untested = (FOLDER.parents[1] / "docs/known-issues.md").read_text().partition(f"\n{UNTESTED}\n")
    reasons = {
        ast.literal_eval(keyword.value)
        for file in FOLDER.glob("test_*.py")
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "pytest.mark.xfail"
        for keyword in node.keywords
        if keyword.arg == "reason"
    }
    assert set(re.findall("^### (.*)", tested, re.MULTILINE)) == reasons
    assert "\n## " not in untested, f"`{UNTESTED}` must be the last section"
