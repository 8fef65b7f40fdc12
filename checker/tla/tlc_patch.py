"""Two small changes to copies of an old TLC's classes: forced evaluation, and a depth-first search.

Forced evaluation evaluates a lazy function before it applies EXCEPT, as if the spec had `[TLCEval(f) EXCEPT ...]`.
TLC keeps the EXCEPTs of a lazy function in a list, which old releases ignore (tlaplus issue 1145) or corrupt (1302).
Both methods `FcnLambdaValue.takeExcept` bypass the list if the function has been evaluated:

    if (this.fcnRcd != null) return this.fcnRcd.takeExcept(ex);

In a copy of the class, the condition becomes `this.toFcnRcd() != null`, which evaluates it. That replaces one
instruction by another of the same length. The cost: EXCEPT on a function with an infinite domain is then an error.

For a depth-first search, TLC's unused queue in memory becomes a stack, and takes the place of its queue on disk.
Current releases have such a stack themselves, under the name StateDeque.

Source for the format: The Java Virtual Machine Specification, sections 4.4 and 6.5.
"""

import re
from typing import Final

LAZY_FUNCTION: Final = "tlc2/value/impl/FcnLambdaValue"
_FUNCTION: Final = "tlc2/value/impl/FcnRcdValue"
MODEL_CHECKER: Final = "tlc2/tool/ModelChecker"
MEMORY_QUEUE: Final = "tlc2/tool/queue/MemStateQueue"
_DISK_QUEUE: Final = "tlc2/tool/queue/DiskStateQueue"

_UTF8, _LONG, _DOUBLE, _FIELD, _METHOD = 1, 5, 6, 9, 10  # tags in the constant pool
_ENTRY_BYTES: Final = {_LONG: 8, _DOUBLE: 8, 7: 2, 8: 2, 15: 3, 16: 2, 19: 2, 20: 2}  # all others have 4
_ALOAD_0, _ALOAD_1, _GETFIELD, _INVOKEVIRTUAL = b"\x2a", b"\x2b", b"\xb4", b"\xb6"
_IFNULL_SKIP_RETURN: Final = b"\xc6\x00\x0c"
_NOP, _L2I, _ICONST_1, _ISUB, _AALOAD, _ARETURN = b"\x00", b"\x88", b"\x04", b"\x64", b"\x32", b"\xb0"


def with_forced_evaluation(class_file: bytes) -> bytes:
    """Return TLC's class file FcnLambdaValue, patched to evaluate a lazy function before it applies EXCEPT.

    The bytes are returned unchanged if they do not have the expected instructions.
    """
    members = _members(class_file)
    indices = {member: index for index, member in members.items()}
    field, method = indices.get((LAZY_FUNCTION, "fcnRcd")), indices.get((LAZY_FUNCTION, "toFcnRcd"))
    if field is None or method is None:
        return class_file
    read, evaluate = _ALOAD_0 + _GETFIELD + field, _ALOAD_0 + _INVOKEVIRTUAL + method
    for index, member in members.items():
        if member == (_FUNCTION, "takeExcept"):
            delegate = _IFNULL_SKIP_RETURN + read + _ALOAD_1 + _INVOKEVIRTUAL + index
            class_file = class_file.replace(read + delegate, evaluate + delegate)
    return class_file


def as_stack(class_file: bytes) -> bytes:
    """Return TLC's class file MemStateQueue, in which `dequeueInner` returns `states[len - 1]`, the newest state.

    The caller of that method decrements `len`. The bytes are returned unchanged if they lack the expected instructions.
    """
    read = {name: _ALOAD_0 + _GETFIELD + index for index, (_, name) in _members(class_file).items()}
    if not read.keys() >= {"states", "start", "len"}:
        return class_file
    oldest = re.escape(read["states"] + read["start"] + _AALOAD) + b".{27}" + re.escape(_ALOAD_1 + _ARETURN)
    newest = read["states"] + read["len"] + _L2I + _ICONST_1 + _ISUB + _AALOAD + _ARETURN
    return re.sub(oldest, lambda found: newest.rjust(len(found[0]), _NOP), class_file, count=1, flags=re.DOTALL)


def with_memory_queue(class_file: bytes) -> bytes:
    """Return TLC's class file ModelChecker, patched to keep the unexplored states in a MemStateQueue."""
    old, new = (len(name).to_bytes(2) + name.encode() for name in (_DISK_QUEUE, MEMORY_QUEUE))
    return class_file.replace(old, new)


def _members(class_file: bytes) -> dict[bytes, tuple[str, str]]:
    """Return (class, name) for each field and method in a Java class's constant pool, by its two-byte index."""
    pool: dict[bytes, bytes] = {}
    references = []
    index, at = 1, 10
    while index < int.from_bytes(class_file[8:10]):
        tag, at = class_file[at], at + 1
        size = _ENTRY_BYTES.get(tag, 4)
        if tag == _UTF8:
            size, at = int.from_bytes(class_file[at : at + 2]), at + 2
        elif tag in (_FIELD, _METHOD):
            references.append(index.to_bytes(2))
        pool[index.to_bytes(2)] = class_file[at : at + size]
        index, at = index + (2 if tag in (_LONG, _DOUBLE) else 1), at + size

    def name(entry: bytes) -> str:
        return pool[pool[entry][:2]].decode()

    return {each: (name(pool[each][:2]), name(pool[each][2:])) for each in references}
