"""Amberio's Docker images for tests."""

from functools import cache

import pytest

from tracegen.amberio.cluster.images.build import Images, images
from tracegen.backends.docker.engine import connect
from tracegen.backends.tests.engine import need_docker
from tracegen.core.errors import HarnessError


def need_engine() -> Images:
    """Return the images for a run, built from this checkout. Skip the test if Docker or the images are unavailable."""
    need_docker()
    found = _images()
    if isinstance(found, Images):
        return found
    pytest.skip(f"no containers: {found}")


@cache
def _images() -> Images | str:
    """Build the images once, and return them, or the error message if that fails."""
    try:
        return images(connect(), lambda _: None)
    except HarnessError as error:
        return str(error)
