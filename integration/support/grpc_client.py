"""Nodes that serve gRPC, and a Python client whose code protoc generates from `mems3.proto`, as a user's would be."""

import os
import select
import socket
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from importlib import import_module, resources
from tempfile import TemporaryDirectory
from typing import Any

os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"  # tests fork only to start programs

import grpc
import pytest
from google.protobuf.message_factory import GetMessageClass
from grpc_tools import protoc

from impl.components.grpc.schema import PROTO
from integration.support import presets
from integration.support.cluster import Nodes
from integration.support.presets import KEYS, Preset

# `grpc.protos_and_services` would be shorter, but fails if any directory of `sys.path` has a non-ASCII name.
with TemporaryDirectory() as generated, pytest.MonkeyPatch.context() as patch:
    includes = (f"-I{PROTO.parent}", f"-I{resources.files('grpc_tools') / '_proto'}")
    outputs = (f"--python_out={generated}", f"--grpc_python_out={generated}")
    assert protoc.main(["protoc", *includes, *outputs, PROTO.name]) == 0
    patch.syspath_prepend(generated)
    messages, services = import_module("mems3_pb2"), import_module("mems3_pb2_grpc")
METHODS = messages.DESCRIPTOR.services_by_name["ObjectStore"].methods_by_name
OPTIONS = (("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1))
TIMEOUT_S = 60.0


def credentials(key: str) -> dict[str, str]:
    """Return the gRPC metadata that authenticates a call with an access key from `KEYS`."""
    return {"x-access-key": key, "x-secret-key": KEYS[key]}


class Client:
    """A gRPC client of the `ObjectStore` service that sends `metadata` with every call.

    Callers name the method, and give the fields of the request message as keyword arguments.
    """

    def __init__(self, channel: grpc.Channel, metadata: Mapping[str, str]) -> None:
        self.channel = channel
        self._stub = services.ObjectStoreStub(channel)
        self._options = {"metadata": tuple(metadata.items()), "timeout": TIMEOUT_S}

    def call(self, method: str, path: str = "", **fields: object) -> Any:
        """Call a method with a single request built from `fields`, and return its response or response stream.

        `path` is the object's `bucket/key`, or "" if the request names no object. A failure raises `grpc.RpcError`.
        """
        request = GetMessageClass(METHODS[method].input_type)(**_named(path), **fields)
        return getattr(self._stub, method)(request, **self._options)

    def upload(self, path: str, pieces: Iterable[bytes], **fields: object) -> grpc.Future:
        """Start a PutObjectStream call that sends `pieces` to `bucket/key`, and return a future of its response."""

        def requests() -> Iterator[Any]:
            yield messages.PutObjectRequest(**_named(path), **fields)
            yield from (messages.PutObjectRequest(data=piece) for piece in pieces)

        return self._stub.PutObjectStream.future(requests(), **self._options)


def _named(path: str) -> dict[str, object]:
    bucket, _, key = path.partition("/")
    return {"object": {"bucket": bucket, "key": key}} if path else {}


def channel_to(port: int) -> grpc.Channel:
    return grpc.insecure_channel(f"127.0.0.1:{port}", OPTIONS)


@contextmanager
def from_address(source_ip: str, port: int) -> Iterator[int]:
    """Yield a local port that forwards one connection to `port`, so that the server sees it come from `source_ip`.

    The proxy is needed because grpcio's client cannot choose its source address.
    """

    def forward() -> None:
        near, _ = listening.accept()
        with near, socket.create_connection(("127.0.0.1", port), None, (source_ip, 0)) as far, suppress(OSError):
            while piece := (source := select.select([near, far], [], [])[0][0]).recv(65536):
                (far if source is near else near).sendall(piece)

    with socket.create_server(("127.0.0.1", 0)) as listening:
        threading.Thread(target=forward, daemon=True).start()
        yield listening.getsockname()[1]


@dataclass
class GrpcNodes(Nodes):
    """A cluster that serves gRPC on the port of S3."""

    preset: Preset = presets.GRPC

    def grpc(self, node: str = "n1", metadata: Mapping[str, str] | None = None) -> Client:
        """Return a gRPC client with a new connection to a node. If `metadata` is None, it authenticates as Alice."""
        return Client(channel_to(self.ports[node]), credentials("AKIAALICE") if metadata is None else metadata)


@contextmanager
def status(name: str, code: str = "") -> Iterator[dict[str, str]]:
    """Assert that the `with` block raises a gRPC error with the status `name`, and with the S3 `code` if given.

    The yielded dict is filled with the error's trailing metadata when the block ends.
    """
    trailers: dict[str, str] = {}
    with pytest.raises(grpc.RpcError) as raised:
        yield trailers
    trailers.update(raised.value.trailing_metadata())
    assert raised.value.code().name == name, raised.value
    assert not code or trailers["x-amberio-code"] == code, raised.value
