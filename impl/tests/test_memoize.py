"""A client cannot fill a node's memory through the caches of parsers."""

import tracemalloc
from collections.abc import Callable

import pytest

from impl.access.auth.claim import _epoch_s, _split_credential
from impl.access.policy.parser import parse_identity
from impl.access.principal import of_account
from impl.base.memoize import memoize

POLICY = '{"Statement": {"Sid": "%s", "Effect": "Allow", "Action": "*", "Resource": "*"}}'


@pytest.mark.deep
@pytest.mark.parametrize(
    "parse",
    [_epoch_s, _split_credential, lambda text: of_account(text, ""), lambda text: parse_identity(POLICY % text, "")],
)
def test_twenty_megabytes_of_distinct_input_leave_little_behind(parse: Callable[[str], object]) -> None:
    tracemalloc.start()
    for number in range(1000):
        parse(f"{number:020000}")
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak_bytes < 8 * 2**20


def test_a_result_is_computed_once() -> None:
    made = memoize()(lambda _: object())
    assert made("a") is made("a") is not made("b")
