"""A write that took effect is never reported as failed, whatever goes wrong afterwards: its client might repeat it."""

import asyncio
from collections.abc import Callable
from xml.etree import ElementTree

import pytest

from impl.api.http.exchange import Request, Response
from impl.api.tests.double import NodeDouble
from impl.base.errors import NoQuorum
from impl.base.model import NULL_VERSION, UPLOADS_START, Head
from impl.config.apis import S3Settings
from impl.node.interface import Written
from impl.protocol.operations import Condition
from impl.server.tests.rig import services_over

PATH = "the-bucket/k"


class LosesItsQuorum(NodeDouble):
    """A node that loses its quorum once the object is written: its head cannot be read, nor an upload deleted."""

    @property
    def is_alone(self) -> bool:
        return f"write {PATH}" in self.calls

    async def head(self, path: str) -> Head | None:
        if self.is_alone and path == PATH:
            raise NoQuorum("alone")
        return await super().head(path)

    async def delete(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int = NULL_VERSION,
        bypass: bool = False,
    ) -> Written:
        if self.is_alone and path.startswith(UPLOADS_START):
            raise NoQuorum("alone")
        return await super().delete(path, condition=condition, write_id=write_id, version=version)


Send = Callable[..., Response]


def copy(send: Send) -> Response:
    send("PUT", "/the-bucket/source", body=b"bytes")
    return send("PUT", f"/{PATH}", headers={b"x-amz-copy-source": b"/the-bucket/source"})


def complete(send: Send) -> Response:
    begun = send("POST", f"/{PATH}", "uploads")
    assert isinstance(begun.body, bytes)
    upload = ElementTree.fromstring(begun.body).findtext("{*}UploadId")
    etag = dict(send("PUT", f"/{PATH}", f"partNumber=1&uploadId={upload}", body=b"bytes").headers)["ETag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    return send("POST", f"/{PATH}", f"uploadId={upload}", body=document)


@pytest.mark.parametrize("write", [copy, complete])
def test_an_applied_write_is_never_reported_as_failed(write: Callable[[Send], Response]) -> None:
    async def steps() -> Response:
        node = LosesItsQuorum()
        api = services_over(node, s3=S3Settings(anonymous=True)).s3
        count = iter(range(100))

        async def handled(
            method: str, path: str, query: str = "", body: bytes = b"", headers: dict[bytes, bytes] | None = None
        ) -> Response:
            request = Request(method, path, query, headers or {}, f"r{next(count)}")
            request.body = body
            return await api.handle(request)

        loop = asyncio.get_running_loop()

        def send(*arguments: str, **more: object) -> Response:
            return asyncio.run_coroutine_threadsafe(handled(*arguments, **more), loop).result()  # type: ignore[arg-type]

        await handled("PUT", "/the-bucket")
        response = await asyncio.to_thread(write, send)
        assert node.heads[PATH].generation == 1
        return response

    response = asyncio.run(steps())
    assert (response.status, dict(response.headers)["x-amberio-outcome"]) == (503, "unknown")
