"""What the harness requires of the machine that it runs on, and which of the user's settings it keeps from nodes."""

import os
import platform
from collections.abc import Mapping
from typing import Final

from tracegen.core.errors import HarnessError

_NO_CREDENTIALS: Final = {
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "BOTO_CONFIG": os.devnull,
    "AWS_EC2_METADATA_DISABLED": "true",
}


def require_linux(subject: str) -> None:
    """Raise HarnessError unless this machine runs Linux. `subject` begins the message, as in "this command"."""
    if (system := platform.system()) != "Linux":
        raise HarnessError(f"{subject} needs Linux, but this is {system}; run it in a container or a virtual machine")


def without_credentials(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of an environment in which AWS's SDKs find none of the user's credentials, profiles or endpoints.

    Removing the `AWS_*` variables is not enough, because the SDKs would then read `~/.aws` and ask for the role of the
    machine.
    """
    return {name: value for name, value in environment.items() if not name.startswith("AWS_")} | _NO_CREDENTIALS


def without_proxies(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of an environment without `HTTP_PROXY`, `no_proxy` and similar variables."""
    return {name: value for name, value in environment.items() if not name.lower().endswith("_proxy")}
