"""The pytest plug-in that gives every test the same generated inputs in every run of the same tree.

The inputs of a test depend on that test alone, and not on the tests that ran before it in the same process. The only
exception is the suite `deep`, in which Hypothesis draws new examples and Python uses new hash seeds each time.
"""

import random

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants


@pytest.hookimpl(tryfirst=True)  # before xdist starts its workers
def pytest_configure(config: pytest.Config) -> None:
    is_fixed = config.option.suite != "deep" and config.option.hypothesis_seed is None
    # The parent is named, because Hypothesis would select another one if the variable CI is set.
    settings.register_profile(
        "amberio",
        settings.get_profile("default"),
        derandomize=is_fixed,
        database=None,
        print_blob=True,
        deadline=None,  # the machine may be busy
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("amberio")
    if is_fixed:
        patch = pytest.MonkeyPatch()
        config.add_cleanup(patch.undo)
        # The order of a set of strings depends on the hash seed. Workers and nodes inherit this variable.
        patch.setenv("PYTHONHASHSEED", "0")
        # Hypothesis also draws literals from whichever of our modules the process has imported so far. It has no
        # setting to switch that off.
        patch.setattr(providers, "_get_local_constants", Constants)


def pytest_collectstart(collector: pytest.Collector) -> None:
    random.seed(collector.nodeid)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    random.seed(f"{item.nodeid} setup")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    random.seed(item.nodeid)  # again, because an earlier test may or may not have set up the shared fixtures
