"""The admin API and the `amberio` command, against real nodes."""

from pathlib import Path

from integration.amberio_command import amberio
from integration.closed_nodes import ClosedNodes
from integration.cluster import running


def test_a_command_signs_with_the_users_key(tmp_path: Path) -> None:
    with running(ClosedNodes(tmp_path, 1)) as nodes:
        assert "/_admin/v1/openapi.json" in amberio(nodes.ports["n1"], "openapi").json["paths"]
        refused = amberio(nodes.ports["n1"], "openapi", key="AKIABOB")
        assert refused.code == 2 and "admin:GetOpenApi is not allowed" in refused.err
