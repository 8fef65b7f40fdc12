"""A runner that executes the `amberio` command inside the test process, against real nodes."""

import io
import json
import os
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from typing import Any
from unittest.mock import patch

from impl.server.command_line import main


@dataclass(frozen=True)
class CommandResult:
    """A command's exit code, and what it printed."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        assert self.out, self
        return json.loads(self.out)


def amberio(port: int, *arguments: object, key: str = "AKIAROOT", secret: str | None = None) -> CommandResult:
    """Run an `amberio` command in this process against the node at `port`, and return its exit code and output.

    `key` is the access key id. If `secret` is None, the secret is the one that `presets.account_key` gives that key.
    """
    environment = {
        "AMBERIO_ENDPOINT": f"http://127.0.0.1:{port}",
        "AWS_ACCESS_KEY_ID": key,
        "AWS_SECRET_ACCESS_KEY": secret or f"{key}-secret",
        "AWS_DEFAULT_REGION": "us-east-1",
    }
    out, err, umask = io.StringIO(), io.StringIO(), os.umask(0o077)
    try:
        with patch.dict(os.environ, environment), redirect_stdout(out), redirect_stderr(err):
            code = main([str(argument) for argument in arguments])
    finally:
        os.umask(umask)
    return CommandResult(code, out.getvalue(), err.getvalue())
