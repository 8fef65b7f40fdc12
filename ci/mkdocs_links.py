"""A MkDocs hook: files outside docs/ are not on the website, so links to them become text that names the file."""

import posixpath
import re
from typing import Any

UPWARDS = re.compile(r"\[([^\]]+)\]\((\.\./[^)#\s]+)[^)]*\)")


def on_page_markdown(markdown: str, page: Any, **_: object) -> str:
    def as_text(link: re.Match[str]) -> str:
        text, target = link.groups()
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page.file.src_uri), target))
        if path.startswith("docs/"):
            return link[0]
        return text if text == f"`{path}`" else f"{text} (`{path}` in the repository)"

    return UPWARDS.sub(as_text, markdown)
