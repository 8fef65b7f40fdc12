"""Edits a compiled Java class: adds methods and fields, wraps methods, and replaces instructions.

Existing code never moves, so its jumps, handlers and stack maps stay valid. New code is written as `javap -c` shows it,
with a comma or a line break between instructions, and with `Class.member:descriptor` for a member:

    aload_1, instanceof tlc2/value/impl/IntValue, ifeq other
    aload_1, checkcast tlc2/value/impl/IntValue, getfield tlc2/value/impl/IntValue.val:I, ireturn
    other: iconst_0, ireturn

New code cannot store into local variables, and its operand stack must be empty at each label. All of its stack map
frames are therefore the same. Java verifies each edited class when it loads the class.

Source for the format: The Java Virtual Machine Specification, chapters 4 and 6.
"""

import re
import struct
import zipfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

PUBLIC, PRIVATE, STATIC, VOLATILE = 0x1, 0x2, 0x8, 0x40
_PROTECTED: Final = 0x4
_UTF8, _LONG, _DOUBLE, _CLASS, _STRING, _FIELD, _METHOD, _NAME_AND_TYPE = 1, 5, 6, 7, 8, 9, 10, 12
_ENTRY_BYTES: Final = {_LONG: 8, _DOUBLE: 8, _CLASS: 2, _STRING: 2, 15: 3, 16: 2, 19: 2, 20: 2}  # all others have 4
_SAME_FRAME_EXTENDED: Final = 251
_SLOTS_MAX: Final = 8  # of the operand stack, and of the local variables
_OPCODES: Final = {
    **{f"iconst_{value}": 0x03 + value for value in range(6)},
    **{f"iload_{slot}": 0x1A + slot for slot in range(4)},
    **{f"aload_{slot}": 0x2A + slot for slot in range(4)},
    **{"nop": 0x00, "ldc_w": 0x13, "iload": 0x15, "aload": 0x19, "aaload": 0x32, "pop": 0x57, "dup": 0x59},
    **{"iadd": 0x60, "isub": 0x64, "imul": 0x68, "ior": 0x80, "l2i": 0x88, "aconst_null": 0x01},
    **{"ifeq": 0x99, "ifne": 0x9A, "if_icmplt": 0xA1, "if_icmpgt": 0xA3, "ireturn": 0xAC, "areturn": 0xB0},
    **{"getstatic": 0xB2, "getfield": 0xB4, "putfield": 0xB5},
    **{"invokevirtual": 0xB6, "invokespecial": 0xB7, "invokestatic": 0xB8},
    **{"new": 0xBB, "arraylength": 0xBE, "checkcast": 0xC0, "instanceof": 0xC1, "swap": 0x5F, "return": 0xB1},
}


class Unfit(Exception):
    """The class lacks the member or the instructions that an edit is meant for."""


@dataclass(slots=True)
class _Member:
    flags: int
    name: bytes
    descriptor: bytes
    attributes: bytes

    def __bytes__(self) -> bytes:
        return self.flags.to_bytes(2) + self.name + self.descriptor + self.attributes


class ClassFile:
    """A Java class that is being edited. `bytes()` gives the class file.

    A member is named by its signature, `name:descriptor`. An edit raises Unfit if it does not fit the class.
    """

    def __init__(self, name: str, content: bytes) -> None:
        self.name = name
        self._version, self._pool_count = content[:8], int.from_bytes(content[8:10])
        self._indices: dict[bytes, bytes] = {}
        index, at = 1, 10
        while index < self._pool_count:
            tag = content[at]
            end = at + 1 + (2 + int.from_bytes(content[at + 1 : at + 3]) if tag == _UTF8 else _ENTRY_BYTES.get(tag, 4))
            self._indices.setdefault(content[at:end], index.to_bytes(2))
            index, at = index + (2 if tag in (_LONG, _DOUBLE) else 1), end
        self._pool = content[10:at]
        end = at + 8 + 2 * int.from_bytes(content[at + 6 : at + 8])
        self._ancestry = content[at:end]
        self._fields, at = _members(content, end)
        self._methods, at = _members(content, at)
        self._attributes = content[at:]

    def __bytes__(self) -> bytes:
        members = (len(each).to_bytes(2) + b"".join(map(bytes, each)) for each in (self._fields, self._methods))
        pool = self._pool_count.to_bytes(2) + self._pool
        return b"".join([self._version, pool, self._ancestry, *members, self._attributes])

    def mentions(self, text: str) -> bool:
        """Return whether the class has this name or text among its constants."""
        return _utf8(text) in self._indices

    def declares(self, signature: str) -> bool:
        """Return whether the class itself has this field or method."""
        return bool(self._declared(signature))

    def add(self, flags: int, signature: str, code: str | None = None) -> None:
        """Add a method, or a field if there is no code."""
        name, descriptor = map(self._text, signature.split(":"))
        if code is None:
            self._fields.append(_Member(flags, name, descriptor, bytes(2)))
            return
        instructions, labels = self._assembled(code)
        deltas = (offset - before - 1 for before, offset in zip([-1, *labels], labels, strict=False))
        frames = b"".join(struct.pack(">BH", _SAME_FRAME_EXTENDED, delta) for delta in deltas)
        body = struct.pack(">HHI", _SLOTS_MAX, _SLOTS_MAX, len(instructions)) + instructions + bytes(2)
        body += self._only_attribute("StackMapTable", len(labels).to_bytes(2) + frames)
        self._methods.append(_Member(flags, name, descriptor, self._only_attribute("Code", body)))

    def wrap(self, signature: str, code: str) -> None:
        """Give a method new code, in which the instruction `original` calls the old code."""
        method, (name, descriptor) = self._member(signature), signature.split(":")
        call = "invokestatic" if method.flags & STATIC else "invokespecial"
        self.add(method.flags, signature, code.replace("original", f"{call} {self.name}.{name}$old:{descriptor}"))
        method.flags = method.flags & ~(PUBLIC | _PROTECTED) | PRIVATE
        method.name = self._text(f"{name}$old")

    def set_flags(self, signature: str, flags: int) -> None:
        """Add flags, such as VOLATILE, to a member."""
        self._member(signature).flags |= flags

    def replace(self, old: str, new: str, within: str = "") -> None:
        """Replace a sequence of instructions by one that is no longer and has the same types.

        It is replaced wherever it occurs in the methods with the name `within`, or in all methods if that is "".
        """
        (before, _), (after, _) = self._assembled(old), self._assembled(new)
        assert len(after) <= len(before)
        methods = [each for each in self._methods if not within or each.name == self._text(within)]
        if not any(before in method.attributes for method in methods):
            raise Unfit(f"{self.name} does not have the instructions {old}")
        for method in methods:
            method.attributes = method.attributes.replace(before, after.ljust(len(before), bytes([_OPCODES["nop"]])))

    def _declared(self, signature: str) -> list[_Member]:
        wanted = [self._indices.get(_utf8(each)) for each in signature.split(":")]
        return [each for each in (*self._fields, *self._methods) if [each.name, each.descriptor] == wanted]

    def _member(self, signature: str) -> _Member:
        if not (found := self._declared(signature)):
            raise Unfit(f"{self.name} does not declare {signature}")
        return found[0]

    def _assembled(self, code: str) -> tuple[bytes, list[int]]:
        """Return the bytes of some instructions, and the offset of each label."""
        assembled, labels, jumps = bytearray(), {}, {}
        for instruction in filter(str.strip, re.split("[,\n]", code)):
            if label := re.match(r"\s*(\w+): ", instruction):
                labels[label[1]] = len(assembled)
            operation, _, operand = instruction[label.end() if label else 0 :].strip().partition(" ")
            if operation.startswith("if"):
                jumps[len(assembled)] = operand
            assembled += bytes([_OPCODES[operation]]) + self._operand(operation, operand)
        for at, target in jumps.items():
            assembled[at + 1 : at + 3] = (labels[target] - at).to_bytes(2, signed=True)
        return bytes(assembled), list(labels.values())

    def _operand(self, operation: str, operand: str) -> bytes:
        match operation:
            case "new" | "checkcast" | "instanceof":
                return self._constant(_CLASS, self._text(operand))
            case "ldc_w":
                return self._constant(_STRING, self._text(operand))
            case "iload" | "aload":
                return bytes([int(operand)])
            case _ if operation.startswith("if"):
                return bytes(2)
            case _ if operand:
                owner, name, descriptor = map(self._text, re.split("[.:]", operand))
                parts = self._constant(_CLASS, owner) + self._constant(_NAME_AND_TYPE, name + descriptor)
                return self._constant(_METHOD if operation.startswith("invoke") else _FIELD, parts)
        return b""

    def _only_attribute(self, name: str, content: bytes) -> bytes:
        return (1).to_bytes(2) + self._text(name) + len(content).to_bytes(4) + content

    def _text(self, text: str) -> bytes:
        return self._constant(_UTF8, _utf8(text)[1:])

    def _constant(self, tag: int, content: bytes) -> bytes:
        """Return the index of an entry in the constant pool, which is added if it is new."""
        if (entry := bytes([tag]) + content) not in self._indices:
            self._indices[entry] = self._pool_count.to_bytes(2)
            self._pool += entry
            self._pool_count += 1
        return self._indices[entry]


class Classes:
    """The classes of a jar. `classes[name]` gives a copy to edit, or raises Unfit if the jar has no such class."""

    def __init__(self, jar: zipfile.ZipFile) -> None:
        self._jar = jar
        self._copies: dict[str, ClassFile] = {}

    def __contains__(self, name: str) -> bool:
        return f"{name}.class" in self._jar.namelist()

    def __getitem__(self, name: str) -> ClassFile:
        if name not in self:
            raise Unfit(f"{self._jar.filename} has no class {name}")
        if name not in self._copies:
            self._copies[name] = ClassFile(name, self._jar.read(f"{name}.class"))
        return self._copies[name]

    def add_to(self, patch: Path) -> None:
        """Append all copies to a jar, which is created if necessary. The same edits always give the same bytes."""
        with zipfile.ZipFile(patch, "a") as archive:
            for name, copy in self._copies.items():
                archive.writestr(zipfile.ZipInfo(f"{name}.class"), bytes(copy))


def _utf8(text: str) -> bytes:
    return struct.pack(">BH", _UTF8, len(text)) + text.encode("ascii")


def _members(content: bytes, start: int) -> tuple[list[_Member], int]:
    """Return the table of fields or methods that begins at an offset, and the offset of its end."""
    members, at = [], start + 2
    for _ in range(int.from_bytes(content[start:at])):
        flags, name, descriptor, attribute_count = struct.unpack_from(">H2s2sH", content, at)
        end = at + 8
        for _ in range(attribute_count):
            end += 6 + int.from_bytes(content[end + 2 : end + 6])
        members.append(_Member(flags, name, descriptor, content[at + 6 : end]))
        at = end
    return members, at
