"""Detects the keywords and modules that a release of TLC supports, and advises a user whose spec needs more."""

import re
import zipfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.tla import tlc_config

TRANSLATED: Final = {"CHECK_DEADLOCK": "passed as an option", "ALIAS": "left out: counterexamples show all variables"}
"""The newer configuration keywords that the checker handles for an old TLC, each with a note on how it does so."""
NEWER_KEYWORDS: Final = (*TRANSLATED, "POSTCONDITION", "_PERIODIC", "_POSSIBLE", "_RL_REWARD")
NEWER_MODULES: Final = ("Json", "TLCExt")
COMMUNITY_MODULES: Final = (
    *("BagsExt", "Bitwise", "CSV", "Combinatorics", "DifferentialEquations", "DyadicRationals", "FiniteSetsExt"),
    *("Folds", "Functions", "GraphViz", "Graphs", "HTML", "IOUtils", "Relation", "SVG", "SequencesExt", "ShiViz"),
    *("Statistics", "UndirectedGraphs", "VectorClocks"),
)
REMEDY: Final = "run `checker tlc install`, or name a current tla2tools.jar with --tlc-jar"
_STANDARD_MODULES: Final = "tla2sany/StandardModules/"
_OVERRIDES: Final = "tlc2/overrides/TLCOverrides.class"
_NEEDED_BY_OVERRIDES: Final = "tlc2/value/impl/KSubsetValue.class"
# Newer releases write a module with the counterexample next to the spec unless this is set; 2.15 lacks the option.
_NO_TRACE_MODULE: Final = "-noGenerateSpecTE"


@dataclass(frozen=True, slots=True)
class Features:
    """The capabilities of one release of tla2tools.jar.

    Attributes:
        options: Extra command-line options that this TLC needs.
        missing_keywords: The newer configuration keywords that this TLC does not know.
        standard_modules: The names of the modules in the jar.
        links_community: Whether this TLC can load the Java classes of the Community Modules.
    """

    options: tuple[str, ...] = ()
    missing_keywords: tuple[str, ...] = ()
    standard_modules: frozenset[str] = frozenset()
    links_community: bool = True

    @property
    def missing_modules(self) -> list[str]:
        """The names of the standard modules that current releases of TLC have, but this release lacks."""
        return [name for name in NEWER_MODULES if name not in self.standard_modules]

    def can_link(self, library: Path) -> bool:
        """Return whether the jar `library` may be put on the class path of this TLC.

        An old TLC does not start with the Java classes of the Community Modules, so it gets only their TLA+ source.
        """
        with zipfile.ZipFile(library) as jar:
            return self.links_community or _OVERRIDES not in jar.namelist()

    def adapted(self, config: str, name: str) -> str:
        """Return the text of a configuration without CHECK_DEADLOCK, and without ALIAS if this TLC does not know it.

        `name` is the configuration's file name, for the error message. Raises CannotCheck if TLC would not read all
        of the configuration, or lacks another of its keywords, because dropping that keyword would weaken the check.
        """
        tlc_config.validate(config, name)
        used = {keyword for keyword, _ in tlc_config.sections(config)}
        unknown = used.intersection(self.missing_keywords)
        if needed := sorted(unknown - TRANSLATED.keys()):
            raise CannotCheck(f"{name} has {' and '.join(needed)}, which this TLC does not know; {REMEDY}")
        dropped = unknown | (used & {"CHECK_DEADLOCK"})
        return tlc_config.without(config, *dropped) if dropped else config

    def explained(self, error: str, *, has_community: bool) -> str:
        """Return an error message of TLC or SANY, with advice if the cause may be a missing module or an old release.

        Any other message is returned unchanged. `has_community` says whether the Community Modules are available.
        """
        if missing := re.search(r"Cannot find source file for module (\w+) imported in module (\w+)", error):
            needs = f"{missing[2]} needs the module {missing[1]}"
            if missing[1] in NEWER_MODULES:
                return f"{needs}, which is newer than this TLC; {REMEDY}"
            if missing[1] in COMMUNITY_MODULES and not has_community:
                return f"{needs}, one of the Community Modules; run `checker tlc install`, or name them with --library"
            return f"{needs}, which was not found; name its folder or jar with --library"
        if not has_community and "Unknown operator" in error:
            return f"{error}\nIf it is from the Community Modules, of which few are bundled, run `checker tlc install`."
        if self.missing_modules and re.search(r"TLCGet|TLCSet|Lexical error", error):
            return (
                f"{error}\nThis TLC lacks the newer arguments of TLCGet and TLCSet, and Unicode; for these, {REMEDY}."
            )
        return error


def of_jar(jar: zipfile.ZipFile) -> Features:
    """Return the keywords, modules and options that a tla2tools.jar supports. Raises KeyError if the jar has no TLC."""
    names = jar.namelist()
    reader = b"".join(jar.read(name) for name in names if name.endswith("/ModelConfig.class"))
    return Features(
        options=(_NO_TRACE_MODULE,) if _NO_TRACE_MODULE.encode() in jar.read("tlc2/TLC.class") else (),
        missing_keywords=tuple(keyword for keyword in NEWER_KEYWORDS if keyword.encode() not in reader),
        standard_modules=frozenset(
            Path(n).stem for n in names if n.startswith(_STANDARD_MODULES) and n.endswith(".tla")
        ),
        links_community=_NEEDED_BY_OVERRIDES in names,
    )
