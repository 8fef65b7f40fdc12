"""Shows without the harness that MinIO denies an acknowledged object while half its drives are unreachable.

python reproduce.py DIRECTORY
"""

import os
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

USER, PASSWORD = "reproduce", "minio-example-key"
ATTEMPTS = 240
directory = Path(sys.argv[1]).absolute()
with ExitStack() as sockets:
    ports = [sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(4)]
addresses = [f"127.0.0.1:{port}" for port in ports]
running: dict[int, subprocess.Popen[bytes]] = {}


def start(*nodes: int) -> None:
    """Start the MinIO servers with these numbers, from 0 to 3, without waiting until they are ready."""
    drives = [f"http://{address}{directory}/{node}" for node, address in enumerate(addresses)]
    for node in nodes:
        settings = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD, "_MINIO_SERVER_LOCAL": addresses[node]}
        running[node] = subprocess.Popen(
            ["minio", "server", f"--address={addresses[node]}", f"--certs-dir={directory}/certs", *drives],
            env={**os.environ, **settings, "MINIO_CI_CD": "on", "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )


def kill(*nodes: int) -> None:
    """Kill the MinIO servers with these numbers, and wait until they have exited."""
    for node in nodes:
        running[node].kill()
        running.pop(node).wait()


def send(node: int, operation: str, **arguments: Any) -> int:
    """Retry a boto3 operation at a node until its HTTP status is below 500. Return that status, or 503 on giving up."""
    config = Config(retries={"total_max_attempts": 1})
    client = boto3.client(
        "s3", "us-east-1", None, False, None, f"http://{addresses[node]}", USER, PASSWORD, None, config
    )
    for _ in range(ATTEMPTS):
        with suppress(BotoCoreError):
            try:
                response = getattr(client, operation)(Bucket="bucket", **arguments)
            except ClientError as error:
                response = error.response
            if (status := int(response["ResponseMetadata"]["HTTPStatusCode"])) < 500:
                return status
        time.sleep(0.5)
    return 503


try:
    start(0, 1, 2, 3)
    send(0, "create_bucket")
    for each in range(4):
        send(each, "put_object", Key="ready", Body=b"")
    kill(3)
    print("put, with one node down:", send(0, "put_object", Key="key", Body=b"value"))
    kill(0, 1, 2)
    start(2, 3)
    print("get, with that node and one other up:", send(3, "get_object", Key="key"))
    start(0, 1)
    send(3, "put_object", Key="ready", Body=b"")
    print("get, with all nodes up:", send(0, "get_object", Key="key"))
finally:
    kill(*running)
