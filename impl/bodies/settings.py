"""The section `bodies` of the configuration: which paths are replicated, and which coded.

See docs/operate/erasure-coding.md.
"""

from typing import Final

import msgspec

from impl.bodies import codec
from impl.bodies.backends import BACKENDS
from impl.config.section import Section
from impl.errors import InternalError
from impl.model import SYSTEM_START, Code
from impl.protocol.striping import WIDTH_MAX, tolerance

FORMS: Final = ("replication", "rs", "lrc")
RS_BACKEND: Final = "isa_l_cauchy"
"""MDS for any k and m."""
LRC_BACKEND: Final = "isa_l_vandermonde"
"""Its first parity is the XOR of the data."""


class BodySettings(msgspec.Struct, frozen=True):
    """`rules` has the code for the paths with each prefix; None is a copy on each replica of the slot.

    Each node repairs and converts at most `repair_bytes_per_s`, counted as bytes read.
    """

    rules: tuple[tuple[str, Code | None], ...] = ()
    repair_bytes_per_s: int = 64 * 1024 * 1024

    def code_of(self, path: str) -> Code | None:
        """The code of the rule with the longest prefix. What is not an object is always replicated."""
        matching = [rule for rule in self.rules if path.startswith(rule[0]) and not path.startswith(SYSTEM_START)]
        return max(matching, key=lambda rule: len(rule[0]))[1] if matching else None


def read_bodies(section: Section, nodes: int) -> BodySettings:
    """Read the section for a cluster of this many nodes, and prove each code; faults are recorded in it."""
    rules: dict[str, Code | None] = {"": code} if (code := _read_code(section, nodes)) is not None else {}
    for rule in section.sections("rules"):
        prefix = rule.text("prefix")
        if prefix in rules or prefix.startswith(SYSTEM_START):
            rule.fault("prefix", prefix, "give each rule its own, starting with the bucket, such as photos/")
        rules[prefix] = _read_code(rule, nodes)
    rate = section.integer("repair_bytes_per_s", BodySettings().repair_bytes_per_s, low=1, high=2**40)
    return BodySettings(tuple(rules.items()), rate)


def _read_code(section: Section, nodes: int) -> Code | None:
    given = [form for form in FORMS if section.has(form)]
    if len(given) > 1:
        section.fault(given[1], "given", f"so is {given[0]}; use one of them", but=True)
    backend = section.choice("backend", tuple(BACKENDS), LRC_BACKEND if "lrc" in given else RS_BACKEND)
    rs, lrc = section.section("rs"), section.section("lrc")
    codes = {
        "replication": Code(1, 0, section.integer("replication", 1, low=1, high=WIDTH_MAX) - 1, ""),
        "rs": read_rs(rs, "k", "m", backend),
        "lrc": Code(
            lrc.integer("k", 6, low=2, high=18),
            lrc.integer("local", 2, low=1, high=9),
            lrc.integer("global", 2, low=1, high=17),
            backend,
        ),
    }
    if not given:
        return None
    code = codes[given[0]]
    if why := objection(code, nodes):
        section.fault(given[0], code, why)
    return code


def read_rs(section: Section, k: str, m: str, backend: str = RS_BACKEND) -> Code:
    """The Reed-Solomon code whose numbers have these keys."""
    return Code(section.integer(k, 4, low=2, high=19), 0, section.integer(m, 2, low=1, high=18), backend)


def objection(code: Code, nodes: int) -> str:
    """Why a cluster of this many nodes cannot use a code, and what to do; "" if it can."""
    if code.width > WIDTH_MAX:
        return f"that is {code.width} shards; use {WIDTH_MAX} at most"
    if code.local and code.k % code.local:
        return "the groups must be equal; make k a multiple of local"
    least = code.width if code.k == 1 else -(-code.width // tolerance(code))
    if nodes < least:
        remedy = "list added nodes too, or use fewer shards" if nodes > 1 else "a single node cannot use a code"
        return f"it needs {least} nodes, and is best with {code.width}; the file lists {nodes}: {remedy}"
    try:
        lost = codec.undecodable(code)
    except InternalError as error:
        return str(error)
    if lost is not None:
        better = f"{LRC_BACKEND} or liberasurecode" if code.local else RS_BACKEND
        return f"the backend {code.backend} cannot decode it without the shards {list(lost)}; use {better}"
    return ""
