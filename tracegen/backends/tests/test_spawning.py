"""Ports for the nodes of harnesses that run side by side."""

import random
import subprocess
import sys

import pytest

from tracegen.backends.spawning import free_ports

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
