"""The ports and the environment that the harness gives to its nodes."""

import asyncio
import random
import subprocess
import sys
from pathlib import Path
from typing import IO

import pytest

from tracegen.backends.spawning import free_ports, spawn

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="abstract sockets are Linux's")


def test_a_port_that_nothing_listens_on_yet_is_not_given_to_another_process(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(random.SystemRandom, "shuffle", lambda *_: None)  # both try the same ports first
    program = (
        "import random; from tracegen.backends.spawning import free_ports; "
        "random.SystemRandom.shuffle = lambda *_: None; print(*free_ports(3))"
    )
    ours = free_ports(3)
    theirs = map(int, subprocess.check_output([sys.executable, "-c", program]).split())
    assert len({*ours, *theirs}) == 6


def test_a_node_inherits_neither_cloud_credentials_nor_a_proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_SHARED_CREDENTIALS_FILE", "HTTP_PROXY", "RUST_LOG"):
        monkeypatch.setenv(name, "of-the-user")

    async def run(log: IO[bytes]) -> None:
        await (await spawn(["env"], log, variables={"AWS_ACCESS_KEY_ID": "of-the-plug-in"})).wait()

    with (tmp_path / "log").open("wb") as log:
        asyncio.run(run(log))
    seen = {line for line in (tmp_path / "log").read_text().splitlines() if "=of-the-" in line}
    assert seen == {"RUST_LOG=of-the-user", "AWS_ACCESS_KEY_ID=of-the-plug-in"}
