"""Traces of shipping to an origin that end with a false event, which only one condition of the spec rejects.

forgeries.py explains why such traces are needed.
"""

from collections.abc import Callable
from typing import Final

from integration.traces.forgeries import Forgery
from integration.traces.recombination import TraceEntry
from integration.traces.tiering_traces import FOREIGN, LIFETIME_MS, A, B, TraceBuilder

Script = Callable[[TraceBuilder], object]
_FORGERIES: Final[list[tuple[str, str, Script]]] = []


def tiering_forgeries() -> list[Forgery]:
    """Return a forged trace for each tiering condition that no change of a single field can break in isolation."""
    found = []
    for operator, part, script in _FORGERIES:
        name = script.__name__.replace("_", " ")
        trace = TraceBuilder(name)
        script(trace)
        found.append(Forgery(name, operator, part, trace.behaviour()))
    return found


def _against(operator: str, part: str) -> Callable[[Script], Script]:
    """Return a decorator that registers a trace whose last event breaks only the condition `part` of `operator`."""

    def remember(script: Script) -> Script:
        _FORGERIES.append((operator, part, script))
        return script

    return remember


# -- probes and requests
# ------------------------------------------------------------------------------------------------


@_against("Probe", "head.generation > 0")
def a_probe_at_no_head(trace: TraceBuilder) -> None:
    trace.probe("n1", trace.read_of_nothing())


@_against("Probe", "found.present = (found.etag # 0)")
def an_object_without_an_etag(trace: TraceBuilder) -> None:
    trace.probe("n1", trace.write(A), found_present=True)


@_against("Probe", "found.generation > 0 => found.present")
def a_generation_of_nothing(trace: TraceBuilder) -> None:
    first = trace.write(A)
    ship = trace.request("n1", first)
    probe = trace.probe("n1", trace.read("n1"), ship, found_present=False, found_etag=None)
    assert probe.fields["found_generation"] == 1


@_against("Probe", "found.generation > 0 => found.generation \\in sent")
def an_object_that_nobody_sent(trace: TraceBuilder) -> None:
    """Build a trace in which a probe finds an object at the origin for a generation that was shipped as a deletion."""
    ship, _ = trace.ship_and_confirm(trace.write(A))
    deleted = trace.write(None)
    sent = trace.request("n1", deleted, ship)
    trace.probe("n1", trace.read("n1"), sent, found_etag=A)


@_against("Ship", "probed[n].head.generation > probed[n].found.generation")
def a_request_for_what_is_there_already(trace: TraceBuilder) -> None:
    ship, _ = trace.ship_and_confirm(trace.write(A))
    trace.request("n1", trace.read("n1"), ship)


@_against("Ship", "probed[n].head.deleted => probed[n].found.present")
def a_deletion_of_nothing(trace: TraceBuilder) -> None:
    trace.ship_and_confirm(trace.write(A))
    trace.request("n1", trace.write(None))


@_against("Ship", "~IsConflict(probed[n].found)")
def a_request_over_what_another_writer_put_there(trace: TraceBuilder) -> None:
    trace.admit(B)
    trace.request("n1", trace.write(A), FOREIGN)


@_against("Ship", "inTime")
def a_request_for_what_was_read_too_long_ago(trace: TraceBuilder) -> None:
    trace.ship("n1", trace.probe("n1", trace.write(A)), waited_ms=LIFETIME_MS // 2 + 1)


@_against("Ship", "probed' = [probed EXCEPT ![n] = NoProbe]")
def two_requests_on_one_probe(trace: TraceBuilder) -> None:
    probe = trace.probe("n1", trace.write(A))
    trace.ship("n1", probe)
    trace.ship("n1", probe)


@_against("Probe", "shipping' = [shipping EXCEPT ![n] = 0]")
def a_response_after_another_probe(trace: TraceBuilder) -> None:
    ship = trace.request("n1", trace.write(A))
    trace.probe("n1", trace.read("n1"))
    trace.shipped(ship)


@_against("Shipped", "generation > 0")
def a_response_of_nothing(trace: TraceBuilder) -> None:
    ship = trace.request("n1", trace.write(A))
    trace.shipped(ship)
    trace.shipped(ship, generation=0)


# -- what is on record -------------------------------------------------------------------------------------------------


def _second_shipped(trace: TraceBuilder) -> tuple[TraceEntry, TraceEntry]:
    """Write and ship two generations of an object, and return the `Ship` and `Confirm` events of the second."""
    ship, _ = trace.ship_and_confirm(trace.write(A))
    return trace.ship_and_confirm(trace.write(B), ship)


@_against("Confirm", 'by # "learned" => generation = knows[n]')
def a_record_of_what_was_only_sent(trace: TraceBuilder) -> None:
    ship = trace.request("n1", trace.write(A))
    trace.confirm("n1", ship, by="ship", is_finalized=True)


@_against("Confirm", 'by = "learned" => [generation |-> generation, finalized |-> isFinalized] \\in recorded')
def a_record_that_no_node_sent(trace: TraceBuilder) -> None:
    _, confirm = trace.ship_and_confirm(trace.write(A))
    trace.confirm("n2", confirm, generation=2)


@_against("Confirm", 'by # "learned" => isFinalized = isFirst')
def a_record_that_is_finalized_by_a_response(trace: TraceBuilder) -> None:
    ship, _ = trace.ship_and_confirm(trace.write(A))
    shipped = trace.shipped(trace.request("n1", trace.write(B), ship))
    trace.confirm("n1", shipped, is_finalized=True)


@_against("Confirm", "generation = archived[n]")
def a_record_of_what_is_older(trace: TraceBuilder) -> None:
    ship, first = trace.ship_and_confirm(trace.write(A))
    _, second = trace.ship_and_confirm(trace.write(B), ship)
    trace.confirm("n2", second)
    trace.confirm("n2", first)


@_against("Confirm", "isFinalized")
def a_record_once_more(trace: TraceBuilder) -> None:
    _, second = _second_shipped(trace)
    trace.confirm("n2", second)
    trace.confirm("n2", second)


@_against("Confirm", "~finalized[n]")
def a_finalized_record_once_more(trace: TraceBuilder) -> None:
    _, confirm = trace.ship_and_confirm(trace.write(A))
    trace.confirm("n2", confirm)
    trace.confirm("n2", confirm)


@_against("Finalize", "waited")
def finalized_before_its_time(trace: TraceBuilder) -> None:
    ship, _ = _second_shipped(trace)
    trace.finalize("n1", trace.probe("n1", trace.read("n1"), ship), waited_ms=LIFETIME_MS - 1)


@_against("Finalize", "generation > 0")
def finalized_nothing(trace: TraceBuilder) -> None:
    trace.finalize("n1", trace.probe("n1", trace.write(A)))


@_against("Finalize", "generation = archived[n]")
def finalized_what_is_no_more_on_record(trace: TraceBuilder) -> None:
    ship, confirm = _second_shipped(trace)
    trace.confirm("n2", confirm)
    probe = trace.probe("n2", trace.read("n2"), ship)
    _, third = trace.ship_and_confirm(trace.write(A), ship)
    trace.confirm("n2", third)
    trace.finalize("n2", probe, generation=2)


@_against("Finalize", "~finalized[n]")
def finalized_twice(trace: TraceBuilder) -> None:
    ship, _ = _second_shipped(trace)
    probe = trace.probe("n1", trace.read("n1"), ship)
    trace.finalize("n1", probe)
    trace.finalize("n1", probe)


@_against("Finalize", "Shows(probed[n]) = generation")
def finalized_what_is_gone(trace: TraceBuilder) -> None:
    _second_shipped(trace)
    trace.finalize("n1", trace.probe("n1", trace.read("n1")))


@_against("Finalize", "probed[n].record = generation")
def finalized_by_a_probe_from_before(trace: TraceBuilder) -> None:
    ship, _ = _second_shipped(trace)
    probe = trace.probe("n2", trace.read("n2"), ship)
    trace.confirm("n2", probe)
    trace.finalize("n2", probe)


@_against("Invalidate", "probed[n] # NoProbe")
def an_invalidation_without_a_probe(trace: TraceBuilder) -> None:
    """Build a trace in which an `Invalidate` event relies on a probe that a `Ship` event has already consumed."""
    ship, _ = trace.ship_and_confirm(trace.write(A))
    probe = trace.probe("n1", trace.write(B), ship)
    trace.ship("n1", probe)
    trace.invalidate("n1", probe)


@_against("Invalidate", "Shows(probed[n]) < archived[n]")
def an_invalidation_of_what_is_there(trace: TraceBuilder) -> None:
    ship, _ = trace.ship_and_confirm(trace.write(A))
    trace.invalidate("n1", trace.probe("n1", trace.read("n1"), ship))


# -- disks and clients -------------------------------------------------------------------------------------------------


@_against("Evict", "archived[n] >= generation")
def a_disk_without_what_is_not_archived(trace: TraceBuilder) -> None:
    trace.ship_and_confirm(trace.write(A))
    trace.write(B)
    trace.evict("n1")


@_against("Evict", "hasReturned => finalized[n]")
def a_disk_without_what_is_not_finalized(trace: TraceBuilder) -> None:
    _second_shipped(trace)
    trace.evict("n1")


@_against("Evict", "~isUploading")
def a_disk_without_what_an_upload_needs(trace: TraceBuilder) -> None:
    trace.ship_and_confirm(trace.write(A))
    trace.evict("n1", is_uploading=True)


@_against("ReplayEvict", "Current(head[Evict_node(e)]).id = NullVersion")
def a_disk_without_a_version_that_has_a_name(trace: TraceBuilder) -> None:
    trace.ship_and_confirm(trace.write(A, versioned=True))
    trace.evict("n1")


@_against("Respond", "knows[n] >= generation")
def a_client_that_is_answered_too_early(trace: TraceBuilder) -> None:
    first = trace.write(A)
    trace.request("n1", first)
    trace.respond(first, trace.probe("n1", trace.read("n1")))


# -- what is forgotten -------------------------------------------------------------------------------------------------


@_against("ForgetRecord", "archived[n] = 0 => (generation = 0 \\/ ~isTiered)")
def forgotten_what_is_not_shipped(trace: TraceBuilder) -> None:
    trace.write(A)
    trace.write(None)
    trace.collect("n1")


@_against("ForgetRecord", "archived[n] > 0 => archived[n] >= generation")
def forgotten_when_the_object_is_there(trace: TraceBuilder) -> None:
    trace.ship_and_confirm(trace.write(A))
    trace.write(None)
    trace.collect("n1")


@_against("ForgetRecord", "archived[n] > 0 => (generation = 0 \\/ finalized[n])")
def forgotten_before_it_is_finalized(trace: TraceBuilder) -> None:
    ship, _ = trace.ship_and_confirm(trace.write(A))
    trace.ship_and_confirm(trace.write(None), ship)
    trace.collect("n1")


# -- over a restart ----------------------------------------------------------------------------------------------------


@_against("Forget", "probed' = [probed EXCEPT ![n] = NoProbe]")
def a_probe_from_before_a_restart(trace: TraceBuilder) -> None:
    probe = trace.probe("n1", trace.write(A))
    seen = trace.nodes["n1"].head
    trace.restart()
    trace.nodes["n1"].head = seen
    trace.ship("n1", probe)


@_against("Forget", "shipping' = [shipping EXCEPT ![n] = 0]")
def a_request_from_before_a_restart(trace: TraceBuilder) -> None:
    ship = trace.request("n1", trace.write(A))
    trace.restart()
    trace.shipped(ship)


@_against("Forget", "knows' = [knows EXCEPT ![n] = 0]")
def a_response_from_before_a_restart(trace: TraceBuilder) -> None:
    first = trace.write(A)
    shipped = trace.shipped(trace.request("n1", first))
    trace.restart()
    trace.respond(first, shipped)
