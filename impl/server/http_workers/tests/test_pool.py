"""Which connections a node gives to its workers, and how their metrics add up."""

import ssl

import pytest
from prometheus_client import Metric

from impl.base import metrics
from impl.cluster.handshake import TARGET
from impl.server.http_workers.pool import is_for_workers
from impl.server.http_workers.totals import samples_of, with_samples


def client_hello(*protocols: str) -> bytes:
    context, sent = ssl.create_default_context(), ssl.MemoryBIO()
    context.set_alpn_protocols(protocols)
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="example.com").do_handshake()
    return sent.read()


@pytest.mark.parametrize(
    ("line", "is_s3"),
    [
        ("GET /photos/cat.jpg HTTP/1.1", True),
        ("PUT / HTTP/1.1", True),
        (f"GET {TARGET} HTTP/1.1", False),
        ("GET /_metrics HTTP/1.1", False),
        ("PRI * HTTP/2.0", False),
    ],
)
def test_workers_get_only_connections_whose_request_line_is_clearly_for_s3(line: str, is_s3: bool) -> None:
    assert is_for_workers(line.encode(), has_tls=False) == is_s3
    assert not any(is_for_workers(line.encode()[:end], has_tls=False) for end in range(line.rindex(" ")))


def test_tls_clients_of_grpc_stay_with_the_node() -> None:
    assert all(is_for_workers(client_hello(*offered), has_tls=True) for offered in ((), ("h2", "http/1.1")))
    hello = client_hello("h2")
    assert not any(is_for_workers(hello[:end], has_tls=True) for end in range(len(hello) + 1))


def test_a_sum_of_histograms_is_the_histogram_of_all_values() -> None:
    def histogram(**values: list[float]) -> list[Metric]:
        series = {(name, "200"): metrics.HTTP_REQUEST_SECONDS.series() for name in values}
        for (name, _), its in series.items():
            for value in values[name]:
                its.add(value)
        return [metrics.HTTP_REQUEST_SECONDS.by(series)]

    total = with_samples(histogram(get=[0.25]), samples_of(histogram(get=[2, 0.5], put=[1])))
    assert list(total) == histogram(get=[0.25, 2, 0.5], put=[1])
