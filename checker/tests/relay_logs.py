"""Logs of the system in relay/, which knows nothing of the checker, and variants of its manifest."""

import json
import shutil
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

RELAY = Path(__file__).parent / "relay"
UNSPLIT = {'split_by = "case"': ""}
Line = dict[str, Any]


def line(host: str | int, what: str, term: int | None = None, **fields: object) -> Line:
    return {"level": "trace", "host": host, "what": what, **fields} | (
        {} if term is None else {"state": {"term": term}}
    )


def write_log(folder: Path, lines: Iterable[object]) -> Path:
    path = folder / "relay.ndjson"
    path.write_text("".join(json.dumps(each) + "\n" for each in lines))
    return path


def write_manifest(folder: Path, changes: Mapping[str, str]) -> Path:
    """Copy the relay's spec and manifest into a folder, and return the path of the new manifest.

    `changes` maps text in the manifest to its replacement.
    """
    text = (RELAY / "relay.toml").read_text()
    for old, new in changes.items():
        assert old in text
        text = text.replace(old, new, 1)
    shutil.copy(RELAY / "Relay.tla", folder)
    (folder / "relay.toml").write_text(text)
    return folder / "relay.toml"
