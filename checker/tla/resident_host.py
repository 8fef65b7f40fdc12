"""The program of a resident TLC: one JVM that runs TLC or SANY once for each connection (see resident.py).

Usage: `python resident_host.py LISTENER_FD LIBJVM JAVA_OPTION...`. At the end, it deletes the folder of the socket.
A request is one line of JSON, a `resident.Request`. The response has `output`, `errors`, `exit_code` and `cpu_s`.

The program ends as soon as its standard input is closed, so it cannot outlive its parent. It also ends if a client
disconnects before the response, because there is no other way to stop TLC. It imports nothing of the checker.

TLC expects a new JVM for each run, and has static state. Each run therefore gets a new class loader, whose classes
have never run. Only Java's own classes are shared, and `_enter` resets what TLC uses of them.

Loading TLC again takes longer than a short run, so the classes of one jar, `resident.JAR_DIGEST`, are reused for TLC.
Their static state was listed with `javap -p -c`, and is of four kinds:

- The table of interned strings. It records where each name is defined, and decides the order of strings, and thus the
  result of CHOOSE. `_StaticState` restores the table before each run.
- Options, the random seed, the current checker and spec, the depth of comments in the lexer, and the warnings that TLC
  has printed and would not repeat. `_StaticState` restores them too. Thread-local values are new, because each run has
  its own thread.
- The pool of file buffers. A file puts its buffer there each time that it is closed, and two files with the same buffer
  overwrite each other's contents. `_StaticState` empties the pool. The JVM runs no finalizers, because that of a
  fingerprint set would close its files again during a later run. This needs Java 18; an older one does not start.
- State that TLC itself initialises in each run: SANY's configuration and context, the model values, the polynomial
  for fingerprints, and the name of the trace file.
"""

import json
import os
import select
import shutil
import socket
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import jpype
from jpype import JClass, JException

RUNS_MAX: Final = 1000
"""The number of TLC runs after which the JVM is replaced, because TLC does not release all of its resources."""
LOADERS_MAX: Final = 100
"""The number of class loaders after which the JVM is replaced, because JPype keeps their classes in memory."""
THREADS_MAX: Final = 50
"""The number of live Java threads above which the JVM is replaced. TLC leaks threads, above all after an error."""
STACK_BYTES: Final = 64 * 2**20
WORKING_DIRECTORY: Final = "working-directory"
"""The name of a link beside the socket. Java cannot change its working directory, so the link changes instead."""

INTERNING_CLASSES: Final = (
    "tla2sany.semantic.ASTConstants",
    "tlc2.tool.ToolGlobals",
    "tlc2.tool.BuiltInOPs",
    "tla2sany.st.SyntaxTreeConstants",
    "tla2sany.st.Location",
    "tla2sany.parser.SyntaxTreeNode",
    "tla2sany.semantic.BuiltInLevel",
    "tla2sany.semantic.Generator",
    "tlc2.module.TLC",
    "tlc2.tool.Action",
    "tlc2.util.SimpUtil",
    "tlc2.value.impl.RecordValue",
)
"""The classes whose constants are interned strings. TLC compares those by identity, so they must stay in the table."""
STATEFUL_CLASSES: Final = (
    "tla2sany.parser.TLAplusParserTokenManager",
    "tlc2.TLC",
    "tlc2.TLCGlobals",
    "tlc2.module.TLC",
    "tlc2.tool.TLCState",
    "tlc2.tool.TLCStateMut",
    "tlc2.tool.liveness.LiveWorker",
    "tlc2.util.BufferedRandomAccessFile",
    "tlc2.value.RandomEnumerableValues",
    "util.UniqueString",
)
"""The Java classes whose static variables hold the state of a TLC run, and must be restored before the next run."""


class _StaticState:
    """A snapshot of the static state of the TLC in a class loader, taken before TLC has read any spec."""

    def __init__(self, loader: Any) -> None:
        self.loader = loader
        load = partial(JClass, loader=loader, initialize=True)
        self._set_class = load("util.Set")
        for name in INTERNING_CLASSES:
            load(name)
        no_spec = load("tla2sany.modanalyzer.SpecObj")("", None)
        load("tla2sany.drivers.SANY").frontEndInitialize(no_spec, JClass("java.lang.System").err)
        load("tla2sany.parser.Operator").VoidOperator()
        self._table = load("util.UniqueString").internTbl
        variables = [(field, None) for name in STATEFUL_CLASSES for field in _variables(load(name), are_static=True)]
        variables += [(field, self._table) for field in _variables(load("util.InternTable"), are_static=False)]
        self._values = [(field, owner, field.get(owner)) for field, owner in variables]
        (self._slots_field,) = (field for field, _ in variables if field.getName() == "table")
        self._slots = self._slots_field.get(self._table)
        self._strings = [string for string in self._slots if string is not None]
        printer = load("tlc2.output.MP").class_
        instance, self._warnings = printer.getDeclaredField("instance"), printer.getDeclaredField("warningHistory")
        instance.setAccessible(True)
        self._warnings.setAccessible(True)
        self._printer = instance.get(None)

    def restore(self) -> None:
        """Reset TLC's static variables and its table of interned strings to the snapshot."""
        for field, owner, value in self._values:
            field.set(owner, value)
        self._slots_field.set(self._table, self._slots.clone())
        self._warnings.set(self._printer, self._set_class())
        for string in self._strings:
            string.setLoc(-1)  # the name is neither a variable nor a definition


def _variables(java_class: Any, *, are_static: bool) -> list[Any]:
    """Return the fields of a class that are not final, including the private ones."""
    modifier, found = JClass("java.lang.reflect.Modifier"), []
    for field in java_class.class_.getDeclaredFields():
        if modifier.isStatic(field.getModifiers()) == are_static and not modifier.isFinal(field.getModifiers()):
            field.setAccessible(True)
            found.append(field)
    return found


class _Jvm:
    """The JVM of this process, which keeps its files in `scratch`."""

    def __init__(self, scratch: Path, libjvm: str, options: Sequence[str]) -> None:
        self._link = scratch / WORKING_DIRECTORY
        self._link.symlink_to(scratch)
        jpype.startJVM(libjvm, "--finalization=disabled", f"-Duser.dir={self._link}", *options)
        JClass("java.net.URLConnection").setDefaultUseCaches("jar", False)  # a library may change between runs
        self._properties = JClass("java.lang.System").getProperties()
        self._reusable: dict[str, _StaticState] = {}
        self._loaders = 0

    def is_worn_out(self) -> bool:
        """Return whether earlier runs have left so much behind that this JVM should be replaced."""
        runtime = JClass("java.lang.Runtime").getRuntime()
        return bool(
            self._loaders >= LOADERS_MAX
            or JClass("java.lang.Thread").activeCount() > THREADS_MAX
            or runtime.totalMemory() > runtime.maxMemory() // 2
        )

    def run(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Execute a request in the current thread, and return its `output`, `errors` and `exit_code`."""
        is_tlc, libraries = request["program"] == "tlc2.TLC", {"TLA-Library": os.pathsep.join(request["libraries"])}
        self._enter(request["directory"], request["properties"] | libraries)
        output, errors = (JClass("java.io.ByteArrayOutputStream")() for _ in range(2))
        out, err = (JClass("java.io.PrintStream")(each, True, "UTF-8") for each in (output, errors))
        err = out if is_tlc else err
        JClass("java.lang.System").setOut(out)
        JClass("java.lang.System").setErr(err)
        loader = self._restored_loader(request) if request["reuses_classes"] else self._new_loader(request)
        JClass("java.lang.Thread").currentThread().setContextClassLoader(loader)
        exit_code = (_run_tlc if is_tlc else _run_exporter)(loader, request["arguments"])
        return {
            "output": str(output.toString("UTF-8")),
            "errors": str(errors.toString("UTF-8")),
            "exit_code": exit_code,
        }

    def _enter(self, directory: str, properties: Mapping[str, str]) -> None:
        """Give a run its working directory and system properties, and remove the MBeans of earlier runs."""
        os.chdir(directory)
        self._link.unlink()
        self._link.symlink_to(directory)
        own = self._properties.clone()
        for name, value in {**properties, "user.dir": directory}.items():
            own.setProperty(name, value)
        JClass("java.lang.System").setProperties(own)
        server = JClass("java.lang.management.ManagementFactory").getPlatformMBeanServer()
        for name in server.queryNames(JClass("javax.management.ObjectName")("tlc2*:*"), None):
            server.unregisterMBean(name)

    def _new_loader(self, request: Mapping[str, Any]) -> Any:
        self._loaders += 1
        jars = [JClass("java.io.File")(jar).toURI().toURL() for jar in request["class_path"]]
        return JClass("java.net.URLClassLoader")(jars, JClass("java.lang.ClassLoader").getPlatformClassLoader())

    def _restored_loader(self, request: Mapping[str, Any]) -> Any:
        key = json.dumps([request["class_path"], request["properties"]])  # a class reads its properties only once
        if key not in self._reusable:
            self._reusable[key] = _StaticState(self._new_loader(request))
        self._reusable[key].restore()
        return self._reusable[key].loader


def _run_tlc(loader: Any, arguments: Sequence[str]) -> int:
    """Do what `tlc2.TLC.main` does, but return the exit code."""
    tool_io = JClass("util.ToolIO", loader=loader)
    tool_io.out = tool_io.err = JClass("java.lang.System").out
    tlc = JClass("tlc2.TLC", loader=loader)()
    if not tlc.handleParameters(arguments):
        return 1
    tlc.setResolver(JClass("util.SimpleFilenameToStream", loader=loader)())
    return int(JClass("tlc2.output.EC$ExitStatus", loader=loader).errorConstantToExitStatus(tlc.process()))


def _run_exporter(loader: Any, arguments: Sequence[str]) -> int:
    """Do what SANY's `XMLExporter.main` does, but return the exit code. Only old releases return from `main`."""
    exporter = JClass("tla2sany.xml.XMLExporter", loader=loader)
    try:
        return int(getattr(exporter, "run", exporter.main)(arguments) or 0)
    except JException as error:
        JClass("java.lang.System").err.print_(error.stacktrace())
        return 1


@cache
def _jvm(scratch: Path) -> _Jvm:
    _, _, libjvm, *options = sys.argv
    return _Jvm(scratch, libjvm, options)


def _respond(connection: socket.socket, scratch: Path, is_finished: threading.Event) -> None:
    """Read a request, and start a thread that executes it and sends the response."""
    began_s = time.process_time()
    with connection.makefile("rb") as lines:
        request = json.loads(lines.readline())
    jvm = _jvm(scratch)

    def run() -> None:
        try:
            response = jvm.run(request)
            JClass("java.lang.Thread").detach()
            is_finished.set()
            connection.sendall(json.dumps(response | {"cpu_s": time.process_time() - began_s}).encode())
        finally:
            connection.shutdown(socket.SHUT_WR)

    threading.Thread(target=run).start()


def _wait_for(source: socket.socket) -> bool:
    """Wait until a socket is readable or closed. Returns False if the parent process has ended instead."""
    readable, _, _ = select.select([sys.stdin, source], [], [])
    return sys.stdin not in readable


def _serve(listener: socket.socket, scratch: Path) -> None:
    threading.stack_size(STACK_BYTES)
    for _ in range(RUNS_MAX):
        if not _wait_for(listener):
            return
        with listener.accept()[0] as connection:
            is_finished = threading.Event()
            _respond(connection, scratch, is_finished)
            if not _wait_for(connection) or not is_finished.is_set():
                return
        if _jvm(scratch).is_worn_out():
            return


if __name__ == "__main__":
    _listener = socket.socket(fileno=int(sys.argv[1]))
    _scratch = Path(_listener.getsockname()).parent
    try:
        _serve(_listener, _scratch)
    finally:
        shutil.rmtree(_scratch, ignore_errors=True)
        os._exit(0)  # a normal exit would wait for TLC's threads
