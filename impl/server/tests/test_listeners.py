"""Which routes a node serves on which port."""

from impl.api.monitoring.metrics import metrics_route
from impl.server.listeners import split


def test_the_default_path_of_prometheus_is_served_only_where_it_cannot_be_a_bucket() -> None:
    guarded = metrics_route(())
    for_clients, for_nodes = split([guarded])
    assert for_clients == (guarded,)
    assert {each.pattern: each.operations for each in for_nodes}["/metrics"] is guarded.operations
