"""Builds the tree of an untrusted XML document within bounds, and walks it strictly. All raise MalformedXML."""

from collections.abc import Mapping
from typing import Final
from xml.etree.ElementTree import Element, TreeBuilder

from defusedxml.common import DefusedXmlException
from defusedxml.ElementTree import DefusedXMLParser, ParseError

from impl.s3_errors import (
    MalformedXML,
    MaxMessageLengthExceeded,
)

TAG_BYTES_MAX: Final = 16 * 1024
ATTRIBUTES_MAX: Final = 4
"""The most attributes of an element; S3's documents have at most one."""
NAMESPACE_CHARS_MAX: Final = 200
NAMES_MAX: Final = 200
"""The most distinct names of elements and attributes. The parser keeps each, with a copy of its namespace."""


def malformed(why: str) -> MalformedXML:
    """S3's error, with the reason."""
    return MalformedXML(f"{MalformedXML.message}: {why}")


class _Builder(TreeBuilder):
    """Refuses what takes much more memory than it has bytes, before the rest of the document is read."""

    def __init__(self) -> None:
        super().__init__()
        self._names: set[str] = set()

    def start_ns(self, prefix: str, uri: str) -> None:
        if len(uri) > NAMESPACE_CHARS_MAX:
            raise malformed(f"a namespace has {len(uri)} characters; up to {NAMESPACE_CHARS_MAX} are read")
        self._count(prefix)

    def _count(self, *names: str) -> None:
        self._names.update(names)
        if len(self._names) > NAMES_MAX:
            raise malformed(f"it has more than {NAMES_MAX} distinct names")

    def start(self, tag: str, attrs: dict[str, str], /) -> Element:
        if len(attrs) > ATTRIBUTES_MAX:
            raise malformed(f"an element has {len(attrs)} attributes; up to {ATTRIBUTES_MAX} are read")
        self._count(tag, *attrs)
        return super().start(tag, attrs)


def parse(body: bytes, bytes_max: int, elements_max: int) -> Element:
    """The root. The encoding is fixed, whatever the body declares: so `<` can be counted before parsing."""
    if len(body) > bytes_max:
        raise MaxMessageLengthExceeded(MaxMessageLengthBytes=bytes_max)
    if body.count(b"<") > elements_max * 2 + 10:
        raise malformed(f"it has more than {elements_max} elements")
    parser = DefusedXMLParser(target=_Builder(), encoding="utf-8", forbid_dtd=True)
    try:
        for start in range(0, len(body), TAG_BYTES_MAX):
            parser.feed(body[start : start + TAG_BYTES_MAX])
            if start - parser.parser.CurrentByteIndex > TAG_BYTES_MAX:
                raise malformed(f"it has a tag of more than {TAG_BYTES_MAX} bytes")
        root: Element = parser.close()
    except DefusedXmlException:
        raise malformed("document types and entities are not allowed") from None
    except (ParseError, ValueError) as error:
        raise malformed(str(error)) from None
    return root


def name_of(element: Element) -> str:
    """The name without its namespace: clients send S3's, an older one, or none."""
    return element.tag.rpartition("}")[2]


def rooted(root: Element, expected: str) -> Element:
    """The root, which must have this name."""
    if name_of(root) != expected:
        raise malformed(f"its root is {name_of(root)[:80]}; {expected} was expected")
    return root


def children_of(element: Element, known: Mapping[str, bool]) -> dict[str, list[Element]]:
    """The children of an element, by name. `known` says of each name whether it may be repeated."""
    found: dict[str, list[Element]] = {name: [] for name in known}
    for child in element:
        name = name_of(child)
        if name not in known:
            raise malformed(f"{name_of(element)[:80]} has an element {name[:80]}, which is not known here")
        if found[name] and not known[name]:
            raise malformed(f"{name_of(element)[:80]} has more than one {name}")
        found[name].append(child)
    texts = [element.text, *(child.tail for child in element)]
    if any(text and text.strip() for text in texts):
        raise malformed(f"{name_of(element)[:80]} has text between its elements")
    return found


def required(found: Mapping[str, list[Element]], name: str, parent: str) -> Element:
    """The child of this name, which must be there."""
    if not found[name]:
        raise malformed(f"{parent} has no {name}")
    return found[name][0]


def text_of(element: Element) -> str:
    """The text of an element, which must have no children."""
    if len(element):
        raise malformed(f"{name_of(element)[:80]} has elements in it; text was expected")
    return element.text or ""
