"""Compiles `mems3.proto` when gRPC starts, so that there is no generated code that could be out of date."""

from functools import cache
from importlib import resources
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, TypeAlias

from google.protobuf import descriptor_pb2, descriptor_pool, timestamp_pb2  # noqa: F401 - registers the import
from google.protobuf.message_factory import GetMessageClass
from grpc_tools import protoc

from impl.base.errors import InternalError

PROTO: Final = Path(str(resources.files("impl.components.grpc") / "mems3.proto"))
SERVICE: Final = "mems3.v1.ObjectStore"

Message: TypeAlias = Any
"""A protobuf message. Its class exists only at run time."""


@cache
def object_store() -> Any:
    """Compile `mems3.proto`, and return the protobuf descriptor of the ObjectStore service.

    The descriptor is added to the default pool, where server reflection finds it. Raises InternalError if the file does
    not compile.
    """
    with TemporaryDirectory() as directory:
        compiled = Path(directory, "descriptors")
        includes = (f"-I{PROTO.parent}", f"-I{resources.files('grpc_tools') / '_proto'}")
        if protoc.main(["protoc", *includes, f"--descriptor_set_out={compiled}", PROTO.name]):
            raise InternalError(f"{PROTO} does not compile; reinstall the server")
        (file,) = descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file
    _clear_json_names(file.message_type)
    pool = descriptor_pool.Default()
    pool.AddSerializedFile(file.SerializeToString())
    return pool.FindServiceByName(SERVICE)


def _clear_json_names(messages: Any) -> None:
    """Clear the `json_name` of every field in the given message descriptors, including nested ones.

    Generated code omits these default names. If the process also has a generated client, the descriptor pool requires
    both definitions to be equal.
    """
    for message in messages:
        for field in message.field:
            field.ClearField("json_name")
        _clear_json_names(message.nested_type)


def size_beside_data(kind: Any, encoded: bytes) -> int:
    """Return the size in bytes of an encoded message, not counting the content of its field `data`.

    `kind` is the message's descriptor. The other fields are not decoded, because a decoded map would take many times
    its encoded size. Raises DecodeError if the message is found to be malformed.
    """
    field = kind.fields_by_name.get("data")
    return len(encoded) - (0 if field is None else len(_only_data(field.number).FromString(encoded).data))


@cache
def _only_data(number: int) -> Any:
    file = descriptor_pb2.FileDescriptorProto(name="data.proto")
    file.message_type.add(name="Data").field.add(name="data", number=number, type="TYPE_BYTES")
    pool = descriptor_pool.DescriptorPool()
    return GetMessageClass(pool.AddSerializedFile(file.SerializeToString()).message_types_by_name["Data"])
