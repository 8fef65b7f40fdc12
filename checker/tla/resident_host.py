"""The program of a resident TLC: one JVM that runs TLC once for each connection (see resident.py).

Usage: `python resident_host.py LISTENER_FD LIBJVM JAVA_OPTION...`. At the end, it deletes the folder of the socket.
A request is one line of JSON with `arguments` and `libraries`. The response has `output`, `exit_code` and `cpu_s`.

The program ends as soon as its standard input is closed, so it cannot outlive its parent. It also ends if a client
disconnects before the response, because there is no other way to stop TLC. It imports nothing of the checker.

TLC expects a new JVM for each run, and has static state. That state was listed with `javap -p -c` for one jar,
`resident.JAR_DIGEST`, and is of four kinds:

- The table of interned strings. It records where each name is defined, and decides the order of strings, and thus the
  result of CHOOSE. `_StaticState` restores the table before each run.
- Options, the random seed, the current checker and spec, and the warnings that TLC has printed and would not repeat.
  `_StaticState` restores them too. Thread-local values are new, because each run has its own thread.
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
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any, Final

import jpype
from jpype import JClass

RUNS_MAX: Final = 1000
"""The number of TLC runs after which the JVM is replaced, because TLC does not release all of its resources."""
THREADS_MAX: Final = 50
"""The number of live Java threads above which the JVM is replaced. TLC leaks threads, above all after an error."""
STACK_BYTES: Final = 64 * 2**20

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
    """A snapshot of TLC's static state, taken before TLC has read any spec."""

    def __init__(self) -> None:
        for name in INTERNING_CLASSES:
            JClass(name, initialize=True)
        no_spec = JClass("tla2sany.modanalyzer.SpecObj")("", None)
        JClass("tla2sany.drivers.SANY").frontEndInitialize(no_spec, JClass("java.lang.System").err)
        JClass("tla2sany.parser.Operator").VoidOperator()
        self._table = JClass("util.UniqueString").internTbl
        variables = [(field, None) for name in STATEFUL_CLASSES for field in _variables(name, are_static=True)]
        variables += [(field, self._table) for field in _variables("util.InternTable", are_static=False)]
        self._values = [(field, owner, field.get(owner)) for field, owner in variables]
        (self._slots_field,) = (field for field, _ in variables if field.getName() == "table")
        self._slots = self._slots_field.get(self._table)
        self._strings = [string for string in self._slots if string is not None]
        printer = JClass("tlc2.output.MP", initialize=True).class_
        instance, self._warnings = printer.getDeclaredField("instance"), printer.getDeclaredField("warningHistory")
        instance.setAccessible(True)
        self._warnings.setAccessible(True)
        self._printer = instance.get(None)

    def restore(self) -> None:
        """Reset TLC's static variables and its table of interned strings to the snapshot."""
        for field, owner, value in self._values:
            field.set(owner, value)
        self._slots_field.set(self._table, self._slots.clone())
        self._warnings.set(self._printer, JClass("util.Set")())
        for string in self._strings:
            string.setLoc(-1)  # the name is neither a variable nor a definition


def _variables(class_name: str, *, are_static: bool) -> list[Any]:
    """Return the fields of a class that are not final, including the private ones."""
    modifier, found = JClass("java.lang.reflect.Modifier"), []
    for field in JClass(class_name).class_.getDeclaredFields():
        if modifier.isStatic(field.getModifiers()) == are_static and not modifier.isFinal(field.getModifiers()):
            field.setAccessible(True)
            found.append(field)
    return found


@cache
def _start_java() -> _StaticState:
    _, _, libjvm, *options = sys.argv
    jpype.startJVM(libjvm, "--finalization=disabled", *options)
    return _StaticState()


def _run_tlc(arguments: Sequence[str], libraries: Sequence[str]) -> tuple[str, int]:
    """Do what `tlc2.TLC.main` does, but return the output and the exit code."""
    system, tool_io = JClass("java.lang.System"), JClass("util.ToolIO")
    output = JClass("java.io.ByteArrayOutputStream")()
    tool_io.out = tool_io.err = stream = JClass("java.io.PrintStream")(output, True, "UTF-8")
    system.setOut(stream)
    system.setErr(stream)
    tlc, exit_code = JClass("tlc2.TLC")(), 1
    if tlc.handleParameters(arguments):
        tlc.setResolver(JClass("util.SimpleFilenameToStream")(libraries))
        exit_code = JClass("tlc2.output.EC$ExitStatus").errorConstantToExitStatus(tlc.process())
    return str(output.toString("UTF-8")), int(exit_code)


def _respond(connection: socket.socket, is_finished: threading.Event) -> None:
    """Read a request, and start a thread that runs TLC and sends the response."""
    began_s = time.process_time()
    with connection.makefile("rb") as lines:
        request = json.loads(lines.readline())
    _start_java().restore()

    def run() -> None:
        try:
            output, exit_code = _run_tlc(**request)
            JClass("java.lang.Thread").detach()
            is_finished.set()
            response = {"output": output, "exit_code": exit_code, "cpu_s": time.process_time() - began_s}
            connection.sendall(json.dumps(response).encode())
        finally:
            connection.shutdown(socket.SHUT_WR)

    threading.Thread(target=run).start()


def _wait_for(source: socket.socket) -> bool:
    """Wait until a socket is readable or closed. Returns False if the parent process has ended instead."""
    readable, _, _ = select.select([sys.stdin, source], [], [])
    return sys.stdin not in readable


def _serve(listener: socket.socket) -> None:
    threading.stack_size(STACK_BYTES)
    for _ in range(RUNS_MAX):
        if not _wait_for(listener):
            return
        with listener.accept()[0] as connection:
            is_finished = threading.Event()
            _respond(connection, is_finished)
            if not _wait_for(connection) or not is_finished.is_set():
                return
        if JClass("java.lang.Thread").activeCount() > THREADS_MAX:
            return


if __name__ == "__main__":
    _listener = socket.socket(fileno=int(sys.argv[1]))
    _scratch = Path(_listener.getsockname()).parent
    try:
        _serve(_listener)
    finally:
        shutil.rmtree(_scratch, ignore_errors=True)
        os._exit(0)  # a normal exit would wait for TLC's threads
