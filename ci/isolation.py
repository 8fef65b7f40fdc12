"""The pytest plug-in that keeps the settings of the user's shell from all tests, and from the programs that they start.

Above all, no test can find the user's cloud credentials, or the address of the user's own cluster.
"""

import os
import re
from typing import Final

import pytest

from tracegen.core.host import without_credentials, without_proxies

REMOVED: Final = re.compile(
    r"AMBERIO_(?!INSTALL$|BASE_IMAGE$).*|(OTEL|RCLONE|RESTIC|MC|PYICEBERG)_.*|FORCE_COLOR|COLUMNS"
)
"""The variables that would send our programs or S3 clients to the user's own services, or would change their output."""
LOOPBACK: Final = "localhost,127.0.0.1,127.0.0.2,::1"


def pytest_configure(config: pytest.Config) -> None:
    kept = {name: value for name, value in without_credentials(os.environ).items() if not REMOVED.fullmatch(name)}
    if config.option.suite == "test":
        kept = without_proxies(kept)
    elif kept != without_proxies(kept):  # the other suites install packages, for which they may need the proxy
        direct = kept.get("no_proxy") or kept.get("NO_PROXY")
        kept["no_proxy"] = kept["NO_PROXY"] = f"{direct},{LOOPBACK}" if direct else LOOPBACK
    # Tests use the bundled TLC, whatever `checker tlc install` has put into the user's cache.
    kept["AMBERIO_CACHE_DIR"] = str(config.rootpath / "build/cache")
    os.environ.clear()
    os.environ.update(kept)
