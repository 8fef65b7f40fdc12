"""The node's image has the server's dependencies, and nothing of the harness."""

from importlib import metadata

import grimp
import pytest
from packaging.utils import canonicalize_name

from tracegen.amberio.cluster.images.requirements import HARNESS_ONLY, of_node, of_rig
from tracegen.backends.docker.packages import installed_versions


@pytest.mark.deep
def test_the_node_requires_what_the_server_imports() -> None:
    owners = metadata.packages_distributions()
    modules = grimp.build_graph("impl", include_external_packages=True, cache_dir=None).modules - {"impl"}
    used = {canonicalize_name(owner) for module in modules for owner in owners.get(module, ())}
    # The server imports botocore, which boto3 installs.
    assert {each.name for each in of_node()} - used == {"async-timeout", "boto3"}, "add it to HARNESS_ONLY"
    of_other_extras = {"fastavro", "pyarrow", "pyiceberg", "pyparsing", "sqlglot"}
    assert used - installed_versions(of_node()).keys() == of_other_extras
    assert not HARNESS_ONLY & used


def test_the_dependencies_of_an_extra_are_followed() -> None:
    assert installed_versions(of_rig())["py-partiql-parser"] == metadata.version("py-partiql-parser")
