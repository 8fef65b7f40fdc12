"""Nodes for the tests of administration: with a root key, ordinary keys and an archive."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlencode

from integration.support.amberio_command import Ended, amberio
from integration.support.closed_nodes import ClosedNodes, token
from integration.support.cluster import Reply, wait_until


@dataclass
class Administered(ClosedNodes):
    """`more` are further sections of the configuration."""

    more: Mapping[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        return super().sections() | dict(self.more)

    def amberio(self, *arguments: object, at: str = "n1", **key: str) -> Ended:
        """Run a command, by default with the root key."""
        return amberio(self.ports[at], *arguments, **key)

    def json(self, *arguments: object, at: str = "n1") -> Any:
        """The result of a command that must succeed."""
        ended = self.amberio(*arguments, "--json", at=at)
        assert ended.code == 0, ended
        return ended.json

    def request(self, line: str, body: bytes | None = None, by: str = "root", at: str = "n1", **headers: str) -> Reply:
        """Send a request such as `PUT /photos` with the key of an account."""
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return self.ask(at, *line.split(), body, {"Authorization": f"Bearer {token(f'AKIA{by.upper()}')}", **named})

    def iam(self, action: str, by: str = "root", **parameters: str) -> Any:
        """The result of a call to IAM or STS that must succeed."""
        form = urlencode({"Action": action, **parameters}).encode()
        reply = self.request("POST /", form, by, accept="application/json")
        assert reply.status == 200, reply
        return reply.json

    def user(self, name: str, actions: list[str], resources: list[str], by: str = "root") -> dict[str, str]:
        """The key and secret of a new user with these rights."""
        policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": resources}]}
        self.iam("CreateUser", by, UserName=name)
        self.iam("PutUserPolicy", by, UserName=name, PolicyName="own", PolicyDocument=json.dumps(policy))
        made = self.iam("CreateAccessKey", by, UserName=name)["AccessKey"]
        return {"key": made["AccessKeyId"], "secret": made["SecretAccessKey"]}

    def wait_for(self, health: str, at: str = "n1") -> None:
        """Wait until a node reports this of the cluster."""
        wait_until(lambda: self.request("GET /_admin/v1/cluster", at=at).json.get("health") == health)

    def _reaches_others(self, node: str) -> bool:
        members = self.request("GET /_/api/v1/nodes", at=node).json["nodes"]
        return all(each["status"] == "healthy" for each in members if each["node_id"] in self._processes)
