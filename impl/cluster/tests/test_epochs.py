"""A request from an earlier membership epoch is refused, and both ends of the link learn the later epoch."""

from msgspec.structs import replace

from impl.cluster.endpoint import Epochs
from impl.cluster.tests.rig import connected
from impl.protocol.membership import founded
from impl.protocol.messages import Failure, Read, State
from impl.protocol.placement import Site
from impl.tests.waiting import run_in_idle_time

FIRST = founded([Site("n1", "a"), Site("n2", "b")], (("n1", "n2"),), 2)


def test_a_request_of_an_earlier_epoch_is_refused_and_both_ends_learn_the_later_one() -> None:
    async def run() -> None:
        async with connected() as (peers, responder):
            ours, theirs = Epochs(FIRST), Epochs(FIRST)
            peers._control._endpoint.carry(ours)
            responder.server._listener._endpoint.carry(theirs)
            theirs.enter(replace(FIRST, epoch=1))
            assert isinstance(await peers.ask("n2", Read("now", "r"), 30), Failure)
            assert (ours.current.epoch, responder.registers.asked) == (1, [])
            ours.enter(replace(FIRST, epoch=2))
            assert isinstance(await peers.ask("n2", Read("now", "r"), 30), State)
            assert theirs.current.epoch == 2

    run_in_idle_time(run())
