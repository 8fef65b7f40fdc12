"""Compiles `mems3.proto` when gRPC starts, so that there is no generated code that could be out of date."""

from functools import cache
from importlib import resources
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, TypeAlias

from google.protobuf import descriptor_pb2, descriptor_pool, timestamp_pb2  # noqa: F401 - registers the import
from grpc_tools import protoc

from impl.errors import InternalError

PROTO: Final = Path(str(resources.files("impl.api.grpc") / "mems3.proto"))
SERVICE: Final = "mems3.v1.ObjectStore"

Message: TypeAlias = Any
"""A protobuf message. Its class exists only at run time."""


@cache
def object_store() -> Any:
    """The descriptor of the service. It is in the default pool, where reflection finds it."""
    with TemporaryDirectory() as directory:
        compiled = Path(directory, "descriptors")
        includes = (f"-I{PROTO.parent}", f"-I{resources.files('grpc_tools') / '_proto'}")
        if protoc.main(["protoc", *includes, f"--descriptor_set_out={compiled}", PROTO.name]):
            raise InternalError(f"{PROTO} does not compile; install the server again")
        (file,) = descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file
    pool = descriptor_pool.Default()
    pool.AddSerializedFile(file.SerializeToString())
    return pool.FindServiceByName(SERVICE)
