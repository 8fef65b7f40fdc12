"""SIGHUP on a real node: it reloads its configuration and continues to serve."""

import json
import os
import signal
from pathlib import Path

import pytest

from integration.support.cluster import Nodes, running, wait_until


@pytest.mark.deep
def test_a_node_reloads_on_sighup_and_names_what_needs_a_restart(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1)) as nodes:
        file = nodes.config("n1")
        changed = json.loads(file.read_text()) | {"limits": {"cache_bytes": 1_000_000, "idle_s": 5}}
        changed["logging"] |= {"level": "debug", "access_every": 1}
        file.write_text(json.dumps(changed))
        os.kill(nodes.pid("n1"), signal.SIGHUP)
        wait_until(lambda: '"part":"HTTP limits"' in nodes.log("n1"))
        assert '"changed":"limits.cache_bytes"' in nodes.log("n1")
        assert nodes.put("n1", "a", b"still here").status == 201
        wait_until(lambda: '"path":"/_/api/v1/blobs/a"' in nodes.log("n1"))
        assert nodes.stop("n1") == 0
        assert "Traceback" not in nodes.log("n1")
