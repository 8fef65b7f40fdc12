"""The parser for all XML from clients and origins, whose time and memory are linear in a document's size. Pure.

A small document can expand through entities and default attributes, both of which need a document type, and through a
long namespace, which is copied into every name. The parser itself reports these, so no encoding can hide them.

Expat is used directly. The parser of defusedxml is a reference cycle, which keeps a malformed document in memory.
"""

from typing import Final, NoReturn
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers.expat import ExpatError, ParserCreate

TAG_BYTES_MAX: Final = 16 * 1024
ATTRIBUTES_MAX: Final = 4
"""The maximum number of attributes of an XML element. The elements in S3's documents have at most one."""
NAMESPACE_CHARS_MAX: Final = 200
NAMES_MAX: Final = 200
"""The maximum number of distinct element and attribute names in a document.

The parser keeps each name in memory, with a copy of its namespace.
"""


def parse_xml(document: bytes, elements_max: int) -> Element:
    """Return the root element of a document, with the namespaces removed from all tags.

    The encoding that the document declares is ignored in favour of UTF-8, so that `<` can be counted before parsing.
    Raises ValueError if the document is malformed, has a document type, or exceeds a limit.
    """
    if document.count(b"<") > elements_max * 2 + 10:
        raise ValueError(f"it has more than {elements_max} elements")
    parser, builder = ParserCreate("utf-8", "}"), _Builder()
    parser.buffer_text = True
    parser.StartDoctypeDeclHandler = _refuse_document_type
    parser.StartNamespaceDeclHandler = builder.start_ns
    parser.StartElementHandler = builder.start
    parser.EndElementHandler = builder.end
    parser.CharacterDataHandler = builder.data
    try:
        for start in range(0, len(document), TAG_BYTES_MAX):
            parser.Parse(document[start : start + TAG_BYTES_MAX], False)
            if start - parser.CurrentByteIndex > TAG_BYTES_MAX:
                raise ValueError(f"it has a tag of more than {TAG_BYTES_MAX} bytes")
        parser.Parse(b"", True)
    except ExpatError as error:
        raise ValueError(str(error)) from None
    return builder.close()


def _refuse_document_type(*_: object) -> NoReturn:
    raise ValueError("document types and entities are not allowed")


class _Builder(TreeBuilder):
    """A tree builder that stops early at input which would need far more memory than its size."""

    def __init__(self) -> None:
        super().__init__()
        self._names: set[str | None] = set()
        self._local_tags: dict[str, str] = {}

    def start_ns(self, prefix: str | None, uri: str | None) -> None:
        if uri and len(uri) > NAMESPACE_CHARS_MAX:
            raise ValueError(f"a namespace has {len(uri)} characters; up to {NAMESPACE_CHARS_MAX} are read")
        self._count(prefix)

    def start(self, tag: str, attrs: dict[str, str], /) -> Element:
        if tag not in self._local_tags:
            self._count(tag)
            self._local_tags[tag] = tag.rpartition("}")[2]
        return TreeBuilder.start(self, self._local_tags[tag], attrs and self._checked(attrs))

    def _checked(self, attrs: dict[str, str]) -> dict[str, str]:
        if len(attrs) > ATTRIBUTES_MAX:
            raise ValueError(f"an element has {len(attrs)} attributes; up to {ATTRIBUTES_MAX} are read")
        self._count(*attrs)
        # Expat writes `namespace}name`, and ElementTree expects `{namespace}name`.
        return {"{" + name if "}" in name else name: value for name, value in attrs.items()}

    def _count(self, *names: str | None) -> None:
        self._names.update(names)
        if len(self._names) > NAMES_MAX:
            raise ValueError(f"it has more than {NAMES_MAX} distinct names")
