"""A subclass of PySyncObj's `SyncObj` that writes an event for each step of Raft.tla. The library is unchanged.

The subclass wraps three of the library's private methods, and reports what each call has changed. It never decides what
should have happened: that is the spec's job. Snapshots, and entries larger than a batch, are not supported.
"""

from collections import defaultdict

from pysyncobj import SyncObj
from pysyncobj.transport import TCPTransport

ROLES = ("follower", "candidate", "leader")


class HeldTransport(TCPTransport):
    """A transport that holds a step's messages until the step is in the trace, so that a kill cannot hide a cause."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.held = []

    def send(self, node, message):
        self.held.append((node, message))
        return True

    def release(self, **stamp):
        """Send the held messages with the additional keys in `stamp`, which the library ignores."""
        held, self.held = self.held, []
        for node, message in held:
            super().send(node, message | stamp)


class TracedSyncObj(SyncObj):
    """A node that writes to `trace`. `addresses` has every node's `host:port` by name. Turn `conf.autoTick` off."""

    def __init__(self, trace, addresses, conf):
        conf.onStateChanged = self._on_role_changed
        peers = [address for name, address in addresses.items() if name != trace.node]
        super().__init__(addresses[trace.node], peers, conf, transportClass=HeldTransport)
        self._trace = trace
        self._names = {address: name for name, address in addresses.items()}
        self._transport = self._private("transport")
        self._causes = {}  # the latest event of each peer that this node has heard of since its own latest event
        self._voters = defaultdict(set)  # by term
        self._responses = []  # the events about AppendEntries requests since the state last changed
        self._emit("Restart")

    # The library calls the next four methods.

    def _on_role_changed(self, old, new):
        if ROLES[new] == "leader":
            self._emit("BecomeLeader", voters=sorted(self._voters[self._private("raftCurrentTerm")]))
        elif ROLES[new] == "follower":
            if self._has_changed("commit"):  # a leader can commit and then resign within one tick
                self._emit("Commit", role=ROLES[old])
            self._emit("StepDown", was_leader=ROLES[old] == "leader")

    def _SyncObj__applyLogEntries(self):
        """Report what the first half of a tick has done, before any client gets a response."""
        if self._has_changed("term"):
            self._emit("BecomeCandidate")
        elif self._has_changed("commit"):
            self._emit("Commit")
        self._finish_step()
        return super()._SyncObj__applyLogEntries()

    def _checkCommandsToApply(self):
        super()._checkCommandsToApply()
        self._finish_step()

    def _SyncObj__onMessageReceived(self, node, message):
        sender, match = self._names[node.id], self._private("raftMatchIndex")
        old_match = match.get(node)
        self._causes[sender] = message["cause"]
        if message["type"] == "response_vote":
            self._voters[message["term"]].add(sender)

        super()._SyncObj__onMessageReceived(node, message)

        response = self._transport.held[-1][1] if self._transport.held else None
        if message["type"] == "request_vote" and response:
            self._emit("GrantVote", candidate=sender, request_term=message["term"])
        elif message["type"] == "request_vote" and self._has_changed("term"):
            self._emit("RefuseVote")
        elif message["type"] == "append_entries" and response:
            self._emit_unless_repeated(*self._append_event(message, response))
        elif message["type"] == "next_node_idx" and match.get(node) != old_match:
            self._emit("CountAck", follower=sender, ack_term=message["sender_term"], index=match[node])
        self._finish_step()

    def _append_event(self, request, response):
        """Return the kind and the fields of the event for an AppendEntries request that this node has answered."""
        if not response["success"]:
            return "RejectEntries", {"is_conflict": self._entry_at(request["prevLogIdx"]) is not None}
        previous = {"index": request["prevLogIdx"], "term": request["prevLogTerm"]}
        last = _entry(request["entries"][-1]) if request["entries"] else previous
        m = {"term": request["term"], "previous": previous, "last": last, "commit": request["commit_index"]}
        old_last = self._reported["log"]
        return "AppendEntries" if self._entry_at(old_last["index"]) == old_last else "Truncate", {"m": m}

    def _finish_step(self):
        """Report the entries that a leader has added, and send the step's messages."""
        if self._has_changed("log"):
            self._emit("Propose")
        self._transport.release(cause=self._event_id, sender_term=self._reported["term"])

    def _emit_unless_repeated(self, kind, fields):
        """Emit an event unless it was already emitted in the same state, as with an idle leader's heartbeats."""
        if self._state() != self._reported:
            self._responses.clear()
        if (kind, fields, self._state()) not in self._responses:
            self._responses.append((kind, fields, self._state()))
            self._emit(kind, **fields)

    def _emit(self, kind, **fields):
        self._reported = self._state()
        self._event_id = self._trace.emit(kind, *self._causes.values(), **self._reported | fields)
        self._causes.clear()

    def _has_changed(self, variable):
        return self._state()[variable] != self._reported[variable]

    def _state(self):
        return {
            "term": self._private("raftCurrentTerm"),
            "vote": self._names.get(self._private("votedForNodeId"), "nobody"),
            "role": ROLES[self._private("raftState")],
            "log": _entry(self._private("raftLog")[-1]),
            "commit": self._private("raftCommitIndex"),
        }

    def _entry_at(self, index):
        records = self._private("getEntries")(index, 1)
        return _entry(records[0]) if records else None

    def _private(self, name):
        return getattr(self, f"_SyncObj__{name}")


def _entry(record):
    _command, index, term = record
    return {"index": index, "term": term}
