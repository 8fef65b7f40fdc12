"""Runs SANY, the parser of the TLA+ tools, to find what the modules of a spec declare, define and instantiate.

SANY exports its semantic tree as XML, which checker/tla/sany_xml.py converts. Java takes a second to start, so the
result is cached by the digest of the jar and the modules.
"""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from xml.etree.ElementTree import Element

import msgspec
import xxhash
from defusedxml import ElementTree

from checker.errors import CannotCheck
from checker.tla.java_isolation import java_environment
from checker.tla.libraries import write_modules
from checker.tla.resident import Request, ResidentTlc
from checker.tla.sany_xml import Module, read_module
from checker.tla.user_cache import user_cache

TIMEOUT_S: Final = 300.0
_CACHE_FORMAT: Final = 4  # raise it when `Module` or the conversion changes
_MODULES: Final = msgspec.msgpack.Decoder(Module)  # msgspec may crash if two threads resolve a type at once
_RECURSION_LIMIT: Final = 10_000  # a chain like `a @@ b @@ ...` is a tree that is as deep as the chain is long
_EXPORTER: Final = "tla2sany.xml.XMLExporter"
_NOISE: Final = re.compile(r"Parsing file|Semantic processing|Linting of|\*{6} SANY|\s*at [\w.$/]+\(|\s*$")


class SpecError(CannotCheck):
    """A syntax or semantic error in a TLA+ spec. The message comes from the parser, SANY."""


@dataclass(frozen=True, slots=True)
class Parser:
    """A wrapper for SANY, the TLA+ parser, from one tla2tools.jar.

    Attributes:
        java: The Java command, without the class path.
        library_texts: A function that returns the source of the modules that end every search path, by name.
        explained: A function that adds advice to an error message.
        resident: A long-lived JVM that takes the place of a new one, if there is one.
    """

    java: tuple[str, ...]
    jars: tuple[Path, ...]
    jar_digest: str
    library_texts: Callable[[], Mapping[str, str]]
    explained: Callable[[str], str]
    resident: ResidentTlc | None = None

    def parse(self, texts: Mapping[str, str], root: str) -> Module:
        """Parse the TLA+ module `root`. The result is cached on disk.

        Args:
            texts: The source of each needed module by name, without tabs. The standard modules need not be included.

        Raises:
            SpecError: The spec is not valid TLA+.
            CannotCheck: Java could not be run.
        """
        sys.setrecursionlimit(max(sys.getrecursionlimit(), _RECURSION_LIMIT))
        key = xxhash.xxh3_128_hexdigest(msgspec.json.encode([self.jar_digest, root, sorted(texts.items())]))
        cached = user_cache() / f"sany-{_CACHE_FORMAT}" / f"{key}.msgpack"
        with suppress(OSError, msgspec.DecodeError):
            return _MODULES.decode(cached.read_bytes())
        module = read_module(self._export(texts, root), root)
        with suppress(OSError):  # without a cache, it is only slower
            cached.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.NamedTemporaryFile(dir=cached.parent, delete=False) as file:
                file.write(msgspec.msgpack.encode(module))
            Path(file.name).replace(cached)
        return module

    def run(self, folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a Java class of tla2tools.jar in the scratch directory `folder`, and return its exit code and output.

        `arguments` begins with the name of the class. Raises CannotCheck if Java does not start, or times out.
        """
        if self.resident and arguments[0] == _EXPORTER:
            request = Request(_EXPORTER, list(arguments[1:]), str(folder.resolve()), list(map(str, self.jars)))
            if (ended := self.resident.run(request, TIMEOUT_S)) and not ended.timed_out:
                return subprocess.CompletedProcess(arguments, ended.exit_code, ended.output, ended.errors)
        options = f"-Djava.io.tmpdir={tempfile.mkdtemp(dir=folder)}", "-cp", os.pathsep.join(map(str, self.jars))
        command = [*self.java, *options, *arguments]
        try:
            return subprocess.run(
                command,
                cwd=folder,
                env=java_environment(),
                capture_output=True,
                encoding="utf-8",
                errors="backslashreplace",
                timeout=TIMEOUT_S,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise CannotCheck(f"{arguments[0]} cannot be run with {self.java[0]}: {error}") from error

    def _export(self, texts: Mapping[str, str], root: str) -> Element:
        with tempfile.TemporaryDirectory(prefix="sany-") as scratch:
            # XML has no form feed, with which `literals.as_ascii` marks a character, so a return stands in for it.
            texts = {name: re.sub(r"\\f(?=[0-9a-f]+;)", r"\\r", text) for name, text in texts.items()}
            folder = write_modules(texts, Path(scratch))
            ended = self.run(folder, _EXPORTER, "-o", "-I", ".", f"{root}.tla")
            # Old releases may export a spec in spite of errors, and do not say where a syntax error is.
            if ended.returncode == 0 and "*** Errors" not in ended.stderr:
                tree = ElementTree.fromstring(re.sub(r"(?s)<pre-comments>.*?</pre-comments>", "", ended.stdout))
                for string in tree.iter("StringValue"):
                    string.text = re.sub(r"\r(?=[0-9a-f]+;)", "\f", string.text or "")
                return tree
            output = self.run(folder, "tla2sany.SANY", f"{root}.tla").stdout
            if not re.search(r"\*\*\* ?(Errors|Abort|Parse Error)|Lexical error", output):
                output = ended.stderr or f"it ended with exit code {ended.returncode}"
            lines = [line for line in output.splitlines() if not _NOISE.match(line) and scratch not in line]
            report = "\n".join([f"SANY cannot read {root}:", *lines])
            first, *again = re.split(r"\n(?=Semantic errors:)", report)  # it repeats them for each extending module
            raise SpecError(self.explained("\n".join([first, *again[-1:]])))
