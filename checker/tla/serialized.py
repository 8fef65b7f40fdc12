"""Passes JSON values to a TLC that lacks the module Json, in the binary format in which TLC saves its own values.

The parser of TLA+ is many times slower on the same values as literals. If the root module extends a module named
`MODULE` that defines `OPERATOR`, TLC replaces the operator by a method of `READER`. checker/tla/depth_first.py puts
that class on the class path.
"""

import struct
from functools import cache
from typing import Any, Final

from checker.errors import CannotCheck
from checker.tla.defects.class_file import PUBLIC, STATIC, ClassFile
from checker.tla.literals import as_ascii

MODULE: Final = "Serialized__"
OPERATOR: Final = "Deserialized__"
"""The operator that returns the value in a file of `serialize`, given the name of the file."""
READER: Final = f"tlc2/module/{MODULE}"
_BOOLEAN, _INTEGER, _STRING, _RECORD, _TUPLE = 0, 1, 3, 4, 7  # from tlc2.value.ValueConstants
_TAGGED: Final = struct.Struct(">Bi").pack
_SHORT_MAX: Final = 2**15 - 1
_MAP, _STREAM, _TEXT = "java/util/HashMap", "tlc2/value/ValueInputStream", "Ljava/lang/String;"


def serialize(value: Any) -> bytes:
    """Return a JSON value as TLC's own module Json reads it. Raises CannotCheck for a null, as that module does."""

    @cache
    def string(text: str) -> bytes:
        characters = as_ascii(text).encode()
        return struct.pack(">Biii", _STRING, 0, -1, len(characters)) + characters

    def encoded(each: Any) -> bytes:
        kind = type(each)
        if kind is str:
            return string(each)
        if kind is int:
            return _TAGGED(_INTEGER, each)
        if kind is bool:
            return bytes([_BOOLEAN, each])
        if each is None:
            raise CannotCheck("TLC cannot read the JSON value null; leave such fields out")
        if each and kind is dict:  # a negative size says that the fields are not sorted
            return _TAGGED(_RECORD, -len(each)) + b"".join([string(name) + encoded(v) for name, v in each.items()])
        head = _TAGGED(_TUPLE, -len(each)) if len(each) > _SHORT_MAX else struct.pack(">BH", _TUPLE, len(each))
        return head + b"".join(map(encoded, each))

    return encoded(value)


def reader_class() -> bytes:
    """Return the Java class `READER`.

    TLC looks up each string that it reads in a map. The class is such a map, and interns the string on demand.
    """
    names = b"".join(
        struct.pack(f">BH{len(name)}sBH", 1, len(name), name.encode(), 7, index)
        for index, name in ((1, READER), (3, _MAP))
    )
    empty = struct.pack(">IHHH", 0xCAFEBABE, 0, 52, 5) + names + struct.pack(">7H", PUBLIC, 2, 4, 0, 0, 0, 0)
    reader, new = ClassFile(READER, empty), f"new {READER}, dup, invokespecial {READER}.<init>:()V"
    reader.add(PUBLIC, "<init>:()V", f"aload_0, invokespecial {_MAP}.<init>:()V, return")
    reader.add(
        PUBLIC,
        "get:(Ljava/lang/Object;)Ljava/lang/Object;",
        f"""aload_1, checkcast java/lang/String
        invokestatic util/UniqueString.uniqueStringOf:({_TEXT})Lutil/UniqueString;, areturn""",
    )
    reader.add(
        PUBLIC | STATIC,
        f"{OPERATOR}:(Ltlc2/value/impl/StringValue;)Ltlc2/value/IValue;",
        f"""new {_STREAM}, dup, new java/io/File, dup
        aload_0, getfield tlc2/value/impl/StringValue.val:Lutil/UniqueString;
        invokevirtual java/lang/Object.toString:(){_TEXT}
        invokespecial java/io/File.<init>:({_TEXT})V
        iconst_0, invokespecial {_STREAM}.<init>:(Ljava/io/File;Z)V
        dup, {new}, invokevirtual {_STREAM}.read:(Ljava/util/Map;)Ltlc2/value/IValue;
        swap, invokevirtual {_STREAM}.close:()V, areturn""",
    )
    return bytes(reader)
