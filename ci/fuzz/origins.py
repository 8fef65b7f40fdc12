"""The fuzz targets for the responses of origins and for the cache's index, with their seed inputs."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

import apsw

from impl.base.environment import RealClock, RealDisk
from impl.base.errors import InvalidArgument, OriginError, RangeNotSatisfiable
from impl.origin.cache.disk.extents import ExtentFiles
from impl.origin.cache.disk.file import CacheFile
from impl.origin.cache.disk.pins import ChangeLog
from impl.origin.cache.index.table import IndexTable
from impl.origin.definition.origin import Location, Origin
from impl.origin.remote.bucket.interface import ListOptions, OriginCondition
from impl.origin.remote.bucket.s3 import S3Bucket
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.cursors import Reach
from impl.origin.remote.client.link import OriginLink
from impl.origin.remote.client.requests import OriginRequest, parse
from impl.origin.remote.client.transport import HttpRequest
from impl.origin.shared.lists import list_page
from impl.origin.shared.misses import describe
from impl.origin.tests.test_responses import Arriving
from impl.protocol.cache import ABSENT, Description, Fact, Note, Observation, PageQuery, Suspicion
from impl.protocol.key_ranges import below

_ORIGIN: Final = Origin("id", Location("bucket", "", "http://store"))
_NOTE: Final = Note(1, "process", 0, 0.0, 0)
_STEPS_MAX: Final = 24
_OBJECT: Final = b'\netag:"e"\nlast-modified:Wed, 01 Jan 2025 00:00:00 GMT\ncontent-length:4\nx-amz-meta-a:b'
_LIST: Final = (
    b"200\n\n<L><IsTruncated>false</IsTruncated><EncodingType>url</EncodingType><Contents><Key>a%20b</Key><Size>1</Size>"
    b"<ETag>e</ETag><LastModified>2025-01-01T00:00:00Z</LastModified><RestoreStatus><RestoreExpiryDate>2030-01-01"
    b"</RestoreExpiryDate></RestoreStatus></Contents><CommonPrefixes><Prefix>b/</Prefix></CommonPrefixes></L>"
)

_Read = Callable[[OriginClient, S3Bucket], Awaitable[object]]


def _document(read: Callable[[bytes], object]) -> _Read:
    async def get(client: OriginClient, _: S3Bucket) -> object:
        return read((await client.send(OriginRequest("GET"))).document)

    return get


_READS: Final[Sequence[tuple[_Read, bytes]]] = (
    (_document(parse), b'200\n\n<DeleteResult xmlns="s3"><Deleted><Key>a&amp;</Key></Deleted></DeleteResult>'),
    (_document(parse), b"503\nretry-after:1\n\n<Error><Code>SlowDown</Code><Message>&#65;</Message></Error>"),
    (lambda client, _: list_page(client, PageQuery("", "", 9, is_grouped=True), Reach()), _LIST),
    (lambda _, s3: s3.list_objects("a", "a", 9, ListOptions(), lambda send: send()), _LIST),
    (lambda _, s3: s3.list_objects("", None, 9, ListOptions(is_grouped=True), lambda send: send()), _LIST),
    (lambda client, _: describe(client, "k"), b"200%b\n\n" % _OBJECT),
    (lambda _, s3: s3.head_object("k"), b"200%b\nx-amz-object-lock-retain-until-date:2030-01-01T00:00:00Z" % _OBJECT),
    (lambda _, s3: s3.get_object("k", 0, 4, None), b"206%b\ncontent-range:bytes 0-3/9\n\nbody" % _OBJECT),
    (lambda _, s3: s3.get_tags("k"), b"200\n\n<T><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></T>"),
    (lambda _, s3: s3.get_versioning(), b'200\n\n<!DOCTYPE V [<!ENTITY a "Enabled">]><V><Status>&a;</Status></V>'),
    (lambda _, s3: s3.complete_upload("k", "u", [], OriginCondition()), b"200\n\n<Result><ETag>e</ETag></Result>"),
)
"""The readers of responses, each with an example of its response."""
OF_RESPONSES: Final = tuple(bytes([at]) + example for at, (_, example) in enumerate(_READS))
OF_INDEX: Final = (
    b"fa/ a/b/ a/b!/ a/c/d/ b/\nsa/b/1 a/c/e\npa/b/1 a0\nda/b/1 a/c/d/\nlb",
    b"f/ // /!/ //!/ ///\npa /a\ns///x //!\nd//x /!/\nl//",
)


class _Repeating(RealClock):
    """A transport that gives every request the same response, and a clock that lets retries follow at once."""

    def __init__(self, text: bytes) -> None:
        head, _, self._body = text.partition(b"\n\n")
        status, *lines = head.decode("latin-1").split("\n")
        self._status = int(status[:3]) if status[:3].isdecimal() else 200
        self._headers = {name.lower(): value for name, _, value in (line.partition(":") for line in lines)}

    async def send(self, request: HttpRequest) -> Arriving:
        return Arriving(self._status, self._headers, iter([] if request.method == "HEAD" else [self._body]))

    async def sleep(self, duration_s: float) -> None: ...
    async def default_key(self) -> None: ...
    async def close(self) -> None: ...


def response(fuzzed: bytes) -> None:
    """Fuzz the readers of an origin's responses. Raises InvalidArgument if the reader reports an error of the origin.

    The input has a byte that selects the reader, a line with the status, the headers, an empty line, and the body.
    """

    async def read() -> None:
        store = _Repeating(fuzzed[1:])
        client = OriginClient(_ORIGIN, None, OriginLink(store), store, store)
        await _READS[sum(fuzzed[:1]) % len(_READS)][0](client, S3Bucket(_ORIGIN, lambda: asyncio.sleep(0, client)))

    try:
        asyncio.run(read())
    except (OriginError, RangeNotSatisfiable) as error:
        raise InvalidArgument("the response is refused") from error


def index(fuzzed: bytes) -> None:
    """Fuzz a replica's table, and compare its objects and folders with a model after each step.

    Each line is a letter and some keys. The letter lists them as folders (f), suspects them (s), puts them (p), deletes
    them (d), or lists them as empty prefixes (l). Any other letter raises InvalidArgument.
    """
    objects, folders = set[str](), dict[str, bool]()
    with closing(apsw.Connection(":memory:")) as connection:
        table = IndexTable(CacheFile(connection, ExtentFiles(Path("unused"), RealDisk()), 0, ChangeLog(1)), "origin")
        for line in fuzzed.decode("latin-1").split("\n")[:_STEPS_MAX]:
            _step(table, line[:1], line[1:].split()[:_STEPS_MAX], objects, folders)
            assert {each.start for each in table.overlapping(below("")) if each.description.etag} == objects
            assert {each.start: each.suspicion is Suspicion.OBJECT for each in table.folders_in(below(""))} == folders


def _step(table: IndexTable, letter: str, keys: list[str], objects: set[str], folders: dict[str, bool]) -> None:
    """Apply a line to the table and to the model, in which `folders` says whether each folder is suspected."""
    around, facts = {folder for folder in folders for key in keys if key.startswith(folder)}, []
    match letter:
        case "f":
            for folder in (key.removesuffix("/") + "/" for key in keys):
                table.add_folder(folder, _NOTE, installer=1)
                folders[folder] = False
        case "s":
            table.suspect(keys)
            folders |= dict.fromkeys(around, True)
        case "p":
            facts = Observation.of_keys(dict.fromkeys(keys, Description("etag"))).facts
            objects.update(keys)
        case "d":
            facts = Observation.of_keys(dict.fromkeys(keys, ABSENT)).facts
        case "l":
            facts = [Fact(key, below(key).stop, ABSENT) for key in keys]
        case _:
            raise InvalidArgument("there is no such step")
    for fact in facts:
        table.install([fact], _NOTE, "list" if letter == "l" else "other", installer=1)
        if fact.description == ABSENT:
            objects -= {key for key in objects if key in fact}
            for folder in [each for each in folders if each in fact or each in around]:
                del folders[folder]
    table.forget_folders(facts)
