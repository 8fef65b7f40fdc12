"""The packet filter's rules, without an engine: what each end filters when links are cut or stall."""

from typing import Any

import pytest

from tracegen.backends.docker.machine import FilteredWire, PacketFilter
from tracegen.core.errors import HarnessError

NOT_TCP_FROM_N1 = "-A INPUT -s 10.0.0.1 ! -p tcp -j DROP"


class FakeMachine:
    """Records the commands that it gets."""

    def __init__(self, host: str) -> None:
        self.host = host
        self.rules: list[str] = []

    def run(self, command: str, *arguments: Any) -> int:
        assert command == "filter_packets"
        (self.rules,) = arguments
        return 0


@pytest.fixture
def machines() -> dict[str, FakeMachine]:
    return {"n1": FakeMachine("10.0.0.1"), "n2": FakeMachine("10.0.0.2"), "n3": FakeMachine("10.0.0.3")}


@pytest.fixture
def packets(machines: dict[str, FakeMachine]) -> PacketFilter:
    return PacketFilter(machines, [8080])  # type: ignore[arg-type]


def test_a_cut_link_resets_only_connections_that_its_source_opens(
    machines: dict[str, FakeMachine], packets: PacketFilter
) -> None:
    FilteredWire("n1", "n2", packets).cut()
    reset = "-j REJECT --reject-with tcp-reset"
    assert machines["n1"].rules == [
        f"-A OUTPUT -d 10.0.0.2 -p tcp {each} {reset}" for each in ("--syn", "--dport 8080")
    ]
    assert machines["n2"].rules == [NOT_TCP_FROM_N1, f"-A OUTPUT -d 10.0.0.1 -p tcp --sport 8080 {reset}"]
    assert machines["n3"].rules == []


def test_a_stalled_link_drops_all_packets_from_its_source_to_its_target(
    machines: dict[str, FakeMachine], packets: PacketFilter
) -> None:
    FilteredWire("n1", "n2", packets).stall()
    assert (machines["n1"].rules, machines["n2"].rules) == (["-A OUTPUT -d 10.0.0.2 -p tcp -j DROP"], [NOT_TCP_FROM_N1])


def test_opening_one_link_leaves_the_others_as_they_are(
    machines: dict[str, FakeMachine], packets: PacketFilter
) -> None:
    FilteredWire("n1", "n2", packets).stall()
    FilteredWire("n1", "n3", packets).stall()
    FilteredWire("n1", "n2", packets).open()
    assert machines["n1"].rules == ["-A OUTPUT -d 10.0.0.3 -p tcp -j DROP"]


def test_a_packet_filter_reports_that_a_delay_needs_the_proxy(packets: PacketFilter) -> None:
    with pytest.raises(HarnessError, match="needs the harness's proxy"):
        FilteredWire("n1", "n2", packets).delay(0.1, 0.0, "seed")
