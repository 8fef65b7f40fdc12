"""Links requests to an origin with the trace events that report their responses.

An exchange consists of the requests with which a node finds out one fact, including retries. While tracing is on, each
of them has the exchange's id in a header. S3 ignores this header. The harness logs it with the response, so that the
checker can compare the event with what the origin really answered (checker/systems/amberio/claims.py).
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

HEADER: Final = "x-amberio-exchange"
EXCHANGE: Final = ContextVar("exchange", default="")


@contextmanager
def in_exchange(exchange_id: str) -> Iterator[None]:
    """Add a header with this id to all origin requests within the block, to link them with a trace event.

    Tasks that are started within the block inherit the id. An empty id is not sent.
    """
    token = EXCHANGE.set(exchange_id)
    try:
        yield
    finally:
        EXCHANGE.reset(token)
