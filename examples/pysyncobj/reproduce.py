# /// script
# dependencies = ["pysyncobj==0.3.17"]
# ///
"""Shows three bugs of PySyncObj 0.3.17 without the harness, each with a control. ../FOUND.md explains them.

The library has its default settings, but the script supplies its transport and its clock, and calls `doTick`. Like TCP,
a link may delay messages, but never reorders or duplicates them.
"""

import copy
from collections import defaultdict, deque
from itertools import permutations

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated, syncobj
from pysyncobj.node import Node
from pysyncobj.transport import Transport

HEARTBEAT_S = 0.11  # just above appendEntriesPeriod
ELECTION_S = 1.41  # just above raftMaxTimeout
LARGE = bytes(40_000)  # two such values fill a batch


def stale_acknowledgement(is_control):
    """In the control, b's acknowledgement arrives in the term in which it was sent."""
    cluster = Cluster("abcde")
    cluster.write("a", ["old1", "old2", "old3"])
    cluster.deliver("a", "b")  # b acknowledges index 5 in term 1
    if is_control:
        cluster.deliver("b", "a")
    cluster.reconnect("a", "cde")
    cluster.elect("c", "acde")  # term 2 replaces a's three entries
    cluster.elect("a", "acde")  # term 3
    cluster.write("a", ["new"])  # at index 5
    cluster.deliver("b", "a")
    cluster.run("ac")  # only two of five nodes have the write
    cluster.elect("d", "bde")
    cluster.run("bde")
    return cluster.losses("d")


def truncated_log(is_control):
    """In the control, all of b's acknowledgements arrive before the next heartbeat."""
    cluster = Cluster("abc")
    cluster.write("a", ["k1", "k2", "k3", "k4", "k5", "k6"], LARGE)
    cluster.deliver("a", "b")  # b acknowledges three batches
    cluster.deliver("b", "a", count=3 if is_control else 1)
    cluster.tick("a")  # a sends the second and third batch again
    cluster.deliver("b", "a")
    cluster.tick("a")  # a commits all six writes
    cluster.deliver("a", "b", count=1)  # b gets the second batch again, and deletes the third
    cluster.elect("b", "bc")  # a has crashed
    cluster.run("bc")
    return cluster.losses("b")


def stuck_follower(is_control):
    """In the control, the writes that a has missed fit into one batch."""
    cluster = Cluster("abc")
    cluster.write("a", ["uncommitted"])
    cluster.elect("b", "bc")
    cluster.write("b", ["k1", "k2", "k3", "k4"], b"" if is_control else LARGE)
    cluster.run("bc")
    cluster.elect("c", "bc")
    cluster.reconnect("a", "bc")
    cluster.tick("c")
    healed_s = cluster.now_s
    while cluster.now_s < healed_s + 600:
        cluster.run("abc")
        if "k4" in cluster.nodes["a"].values:
            return f"caught up after {cluster.now_s - healed_s:.0f} s"
    return "did not catch up"


class Store(SyncObj):
    def __init__(self, name, peers, transport):
        super().__init__(name, peers, SyncObjConf(autoTick=False), nodeClass=Node, transport=transport)
        self.values = {}

    @replicated
    def put(self, key, value):
        self.values[key] = value


class QueueTransport(Transport):
    def __init__(self):
        super().__init__(None, None, [])
        self.queues = defaultdict(deque)  # by receiver

    def send(self, node, message):
        self.queues[node.id].append(copy.deepcopy(message))
        return True


class Cluster:
    """Nodes with one-letter names, of which a is the first leader. A string such as "abc" is a group of nodes."""

    def __init__(self, names):
        self.now_s = 0.0
        syncobj.monotonicTime = lambda: self.now_s
        self.transports = {name: QueueTransport() for name in names}
        self.nodes = {name: Store(name, names.replace(name, ""), self.transports[name]) for name in names}
        self.outcomes = {}
        for name, peer in permutations(names, 2):
            self.transports[name]._onNodeConnected(Node(peer))
        self.elect("a", names)

    def tick(self, name, after_s=HEARTBEAT_S):
        self.now_s += after_s
        self.nodes[name].doTick()

    def deliver(self, sender, receiver, count=None):
        queue = self.transports[sender].queues[receiver]
        for _ in range(count or len(queue)):
            self.transports[receiver]._onMessageReceived(Node(sender), queue.popleft())

    def reconnect(self, name, peers):
        """Reset a node's connections to these peers, which loses the messages in flight."""
        for peer in peers:
            for one, other in permutations((name, peer)):
                self.transports[one].queues[other].clear()
                self.transports[one]._onNodeDisconnected(Node(other))
                self.transports[one]._onNodeConnected(Node(other))

    def exchange(self, group):
        """Deliver the messages within a group until there are none."""
        while links := [(one, other) for one, other in permutations(group, 2) if self.transports[one].queues[other]]:
            self.deliver(*links[0])

    def run(self, group):
        """Run a group for two heartbeats, without any delay between its nodes."""
        self.exchange(group)
        for _ in range(2):
            self.now_s += HEARTBEAT_S
            for name in group:
                self.nodes[name].doTick()
            self.exchange(group)

    def elect(self, name, group):
        self.tick(name, ELECTION_S)
        self.run(group)
        assert self.nodes[name]._isLeader()

    def write(self, leader, keys, value=b""):
        """Let the leader append these writes, and send them."""
        for key in keys:
            self.nodes[leader].put(key, value, callback=lambda _, error, key=key: self.outcomes.update({key: error}))
        self.tick(leader, 0)
        self.tick(leader)

    def losses(self, leader):
        """Say which acknowledged writes the leader lacks once it has applied its whole log."""
        node = self.nodes[leader]
        assert node._isLeader() and node.raftLastApplied == node._getRaftLogSize()
        acknowledged = [key for key, error in self.outcomes.items() if error == FAIL_REASON.SUCCESS]
        return f"{len(acknowledged)} acknowledged, lost {[key for key in acknowledged if key not in node.values]}"


if __name__ == "__main__":
    for case in (stale_acknowledgement, truncated_log, stuck_follower):
        print(f"{case.__name__}: {case(is_control=False)}; control: {case(is_control=True)}")
