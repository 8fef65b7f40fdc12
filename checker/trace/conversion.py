"""Runs the Python file that `log.convert` names, which turns the records of a whole run into events."""

import hashlib
import json
import sys
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import ModuleType

import msgspec

from checker.errors import CannotCheck
from checker.support.text import read_text, require_shallow
from checker.trace.log_formats import Record


def converted(file: Path, records: Sequence[Record], places: Sequence[str]) -> Iterator[tuple[int, Record]]:
    """Yield a copy of each event of the file's function `convert(records)`, after the index of its raw record.

    The file is executed anew at each call. `places` has the file and line of each record, for messages.

    Raises:
        CannotCheck: The file cannot be read, its code fails, or it yields anything but a record and a JSON object.
    """
    indices = {id(record): index for index, record in enumerate(records)}
    for pair in _results(file, records, places, indices):
        if not (isinstance(pair, tuple) and len(pair) == 2 and id(pair[0]) in indices and isinstance(pair[1], dict)):
            raise CannotCheck(
                f"{file}: convert yielded {repr(pair)[:160]}; yield (record, event), where record is one of the given "
                "records itself, and event is a dict"
            )
        index = indices[id(pair[0])]
        try:
            text = msgspec.json.encode(pair[1]).decode()
            require_shallow(text, file)
            if "null" in text:  # msgspec writes that for NaN too
                json.dumps(pair[1], allow_nan=False, default=str)
        except (TypeError, ValueError, RecursionError, CannotCheck) as error:
            raise CannotCheck(f"{places[index]}: {file} made an event that is not JSON: {error}") from error
        yield index, msgspec.json.decode(text)


def _results(file: Path, records: Sequence[Record], places: Sequence[str], indices: dict[int, int]) -> Iterator[object]:
    """Yield what the user's function yields. An import would not do, because its cache can miss a quick edit."""
    source = read_text(file)
    module = ModuleType(f"conversion_{hashlib.sha256(bytes(file)).hexdigest()[:16]}")
    module.__file__ = str(file)
    sys.modules[module.__name__] = module  # dataclasses look for their module there
    try:
        exec(compile(source, file, "exec", dont_inherit=True), vars(module))
        if callable(function := getattr(module, "convert", None)):
            yield from function(list(records))
            return
    except (Exception, SystemExit) as error:  # a user's exit code would look like a verdict
        frames = [each for each in traceback.walk_tb(error.__traceback__) if each[0].f_code.co_filename == str(file)]
        line = frames[-1][1] if frames else getattr(error, "lineno", None)
        held = {indices[id(value)] for frame, _ in frames for value in frame.f_locals.values() if id(value) in indices}
        record = f"; it was working on {', '.join(places[index] for index in sorted(held)[:3])}" if held else ""
        place = f"{file}:{line}" if line else file
        raise CannotCheck(f"{place}: the conversion failed: {type(error).__name__}: {error}{record}") from error
    raise CannotCheck(f"{file}: has no function convert(records); see log.convert")
