"""Liveness views merge in any order, suspect a node before they declare it down, and can be refuted."""

from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

from impl.protocol.liveness import ASKED, SUSPECT_S, UNREACHED_S, VOUCH_S, Health, IndirectProbe, LivenessView, Rumour

NAMES = ("n1", "n2", "n3", "n4")
PING_S = 0.5

ages = st.tuples(st.integers(1, 3), st.integers(0, 3))
others = st.builds(Rumour, st.sampled_from(NAMES[1:]), ages, st.sampled_from([0, 1, 2]))


def merged(*batches: list[Rumour]) -> list[Rumour]:
    """Return the rumours that n1 would report after merging these batches."""
    view = LivenessView("n1", 1, NAMES[1:])
    for batch in batches:
        view.merge(batch, 0.0)
    return view.rumours()


@given(st.lists(others, max_size=12), st.data())
def test_views_converge_whatever_the_order_and_repetition_of_rumours(
    rumours: list[Rumour], data: st.DataObject
) -> None:
    shuffled = data.draw(st.permutations(rumours))
    cut = data.draw(st.integers(0, len(rumours)))
    assert merged(rumours) == merged(shuffled) == merged(rumours[:cut], shuffled, rumours[cut:])
    assert merged(merged(rumours)) == merged(rumours), "and a view reports all that it knows"


@given(ages, st.sampled_from([1, 2]))
def test_a_node_refutes_rumours_about_itself_and_its_earlier_incarnations(age: tuple[int, int], health: int) -> None:
    view, other = LivenessView("n1", 1, NAMES[1:]), LivenessView("n2", 1, ("n1",))
    slander = Rumour("n1", age, health)
    other.merge([slander], 0.0)
    is_about_now = age >= (1, 1)
    assert view.merge([slander], 0.0) is is_about_now
    other.merge(view.rumours(), 0.0)
    assert other.health("n1") is Health.ALIVE
    assert view.merge([slander], 0.0) is False, "once is enough"


def test_a_node_that_nobody_reaches_is_suspected_and_then_down() -> None:
    view = LivenessView("n1", 1, NAMES[1:])
    view.merge([Rumour(name, (1, 1), 0) for name in NAMES[1:]], 0.0)
    asked = []
    times = [step * 0.1 for step in range(80)]
    scenario: dict[Health, float] = {}
    for now_s in times:
        for name in NAMES[2:]:
            view.reached(name, now_s)
        asked += view.tick(now_s)
        scenario.setdefault(view.health("n2"), now_s)
    first = UNREACHED_S + VOUCH_S
    assert list(scenario) == [Health.ALIVE, Health.SUSPECT, Health.DOWN]
    assert first <= scenario[Health.SUSPECT] < first + 0.3
    assert first + SUSPECT_S <= scenario[Health.DOWN] < first + SUSPECT_S + 0.5
    assert {probe.node for probe in asked} == {"n2"}
    assert all(set(probe.through) == {"n3", "n4"} and len(probe.through) <= ASKED for probe in asked)


def test_a_node_that_others_reach_is_not_suspected() -> None:
    """Only the connection between two nodes is broken: as long as another node vouches, the node is alive."""
    view = LivenessView("n1", 1, NAMES[1:])
    view.merge([Rumour(name, (1, 1), 0) for name in NAMES[1:]], 0.0)
    view.lost("n2")
    vouched = 0
    for now_s in (step * 0.1 for step in range(100)):
        for name in NAMES[2:]:
            view.reached(name, now_s)
        for probe in view.tick(now_s):
            vouched += 1
            view.reached(probe.node, now_s)
        assert view.health("n2") is Health.ALIVE
    assert vouched > 3


def test_a_lost_connection_is_probed_at_once() -> None:
    view = LivenessView("n1", 1, ("n2", "n3"))
    view.merge([Rumour("n2", (1, 1), 0), Rumour("n3", (1, 1), 0)], 0.0)
    view.lost("n2")
    assert view.tick(0.01) == [IndirectProbe("n2", ("n3",))]
    assert view.tick(0.02) == [], "and once"


def test_a_draining_node_announces_it_and_can_take_it_back() -> None:
    view, other = LivenessView("n1", 1, ("n2",)), LivenessView("n2", 1, ("n1",))
    before = view.rumours()
    for drains in (True, False):
        view.announce_draining(drains)
        other.merge(view.rumours(), 0.0)
        other.merge(before, 0.0)  # old news
        assert other.drains("n1") is view.drains("n1") is drains
        assert other.health("n1") is Health.ALIVE


class Cluster(RuleBasedStateMachine):
    """Nodes with views of each other, some of which are cut off or dead for a while."""

    @initialize()
    def begin(self) -> None:
        self.now_s = 0.0
        self.incarnations = dict.fromkeys(NAMES, 1)
        self.dead: set[str] = set()
        self.cut: set[tuple[str, str]] = set()
        self.drains: set[str] = set()
        self.views = {name: self.fresh(name) for name in NAMES}

    def fresh(self, name: str) -> LivenessView:
        return LivenessView(name, self.incarnations[name], [other for other in NAMES if other != name])

    @rule(a=st.sampled_from(NAMES), b=st.sampled_from(NAMES))
    def cut_or_heal(self, a: str, b: str) -> None:
        if a != b:
            self.cut ^= {(a, b), (b, a)}

    @rule(name=st.sampled_from(NAMES))
    def kill_or_start(self, name: str) -> None:
        if name in self.dead:
            self.incarnations[name] += 1
            self.views[name] = self.fresh(name)
            self.drains.discard(name)
        self.dead ^= {name}

    @rule(name=st.sampled_from(NAMES))
    def forget_all(self, name: str) -> None:
        """Simulate the loss of a node's disk, after which the node starts with incarnation 1 again."""
        self.incarnations[name] = 1
        self.views[name] = self.fresh(name)
        self.drains.discard(name)

    @rule(name=st.sampled_from(NAMES))
    def drain_or_not(self, name: str) -> None:
        if name not in self.dead:
            self.drains ^= {name}
            self.views[name].announce_draining(name in self.drains)

    @rule(steps=st.integers(1, 25))
    def pass_time(self, steps: int) -> None:
        for _ in range(steps):
            self.step()

    def step(self) -> None:
        self.now_s += PING_S / 2
        for name, view in self.views.items():
            if name in self.dead:
                continue
            for other in NAMES:
                if self.reaches(name, other):
                    self.ping(name, other)
            for probe in view.tick(self.now_s):
                if any(self.reaches(name, via) and self.reaches(via, probe.node) for via in probe.through):
                    view.reached(probe.node, self.now_s)

    def reaches(self, a: str, b: str) -> bool:
        return a != b and (a, b) not in self.cut and not {a, b} & self.dead

    def believable(self, node: str) -> set[Health]:
        """Return the health states that a neighbour may assign to a live node.

        A probe travels two hops. A node that is three hops away therefore keeps suspecting the live node, and the
        neighbours believe each such rumour until it is refuted.
        """

        def with_neighbours(nodes: set[str]) -> set[str]:
            return nodes | {b for a in nodes for b in NAMES if self.reaches(a, b)}

        probing = with_neighbours(with_neighbours({node}))
        return {Health.ALIVE} if with_neighbours(probing) == probing else {Health.ALIVE, Health.SUSPECT}

    def ping(self, a: str, b: str) -> None:
        self.views[b].merge(self.views[a].rumours(), self.now_s)
        self.views[a].merge(self.views[b].rumours(), self.now_s)
        self.views[a].reached(b, self.now_s)

    @rule()
    def after_some_quiet_all_who_talk_see_the_truth(self) -> None:
        end_s = self.now_s + UNREACHED_S + VOUCH_S + SUSPECT_S + 2 * PING_S
        while self.now_s < end_s:
            self.step()
        for name, view in self.views.items():
            for other in NAMES:
                if name in self.dead or name == other:
                    continue
                if other in self.dead:
                    assert view.health(other) is Health.DOWN, (name, other)
                elif self.reaches(name, other):
                    assert view.health(other) in self.believable(other), (name, other)
                    assert view.drains(other) is (other in self.drains), (name, other)


TestCluster = Cluster.TestCase
TestCluster.settings = settings(max_examples=40, stateful_step_count=20, deadline=None)
