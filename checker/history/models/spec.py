"""Checks a history against a TLA+ spec, which a manifest with `log.format = "history"` maps the operations to."""

import re
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from checker.errors import CannotCheck
from checker.history.model import Model
from checker.operations import History, Operation, write_history
from checker.verdict import Anomaly, Verdict


class SpecModel(Model):
    """The promise that some order of the operations respects real time, and is a behaviour of a spec.

    The constructor raises CannotCheck if the manifest is invalid, or is not for histories.
    """

    per_key = False
    uses_times = True

    def __init__(self, manifest: Path) -> None:
        from checker.trace import manifest as manifests  # slow to import, and most histories do without

        read = manifests.read(manifest)
        if read.log is None or read.log.format != "history":
            raise CannotCheck(f'{manifest}: is not a manifest for histories; set format = "history" in [log]')
        self.name = str(manifest)
        self.promise = f"Each operation takes effect between its call and its return, as a step of {read.name}."
        self._manifest = manifest.absolute()

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        name = secrets.token_hex(8)  # no key or value has it, so each occurrence names an operation
        with tempfile.TemporaryDirectory(prefix="history-") as folder:
            write_history(History(operations), file := Path(folder, name))
            # `checker verify` itself runs models, so it cannot be imported here.
            command = [
                sys.executable,
                "-P",
                "-m",
                "checker",
                "verify",
                str(file),
                f"--manifest={self._manifest}",
                "--json",
            ]
            done = subprocess.run(command, capture_output=True, check=False)
        try:
            verdict = msgspec.json.decode(done.stdout, type=Verdict)
        except msgspec.DecodeError:
            raise CannotCheck(f"the replay failed: {done.stderr.decode(errors='backslashreplace')[-400:]}") from None
        place = re.compile(rf"(?:{re.escape(folder)}/)?{name}:(\d+)")

        def with_ids(text: str) -> str:
            return place.sub(lambda line: f"#{operations[int(line[1]) - 1].id}", text)

        for found in verdict.anomalies:
            witness = tuple(operations[int(line) - 1] for line in place.findall(found.explanation))
            yield Anomaly(found.name, with_ids(found.explanation), witness, found.key)
        if verdict.reasons:
            raise CannotCheck(with_ids("; ".join(verdict.reasons)))
