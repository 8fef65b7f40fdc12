-------------------------------- MODULE Raft --------------------------------
(***************************************************************************)
(* Elections and log replication, after Figure 2 of the Raft paper (Ongaro *)
(* and Ousterhout, 2014), without snapshots and changes of membership.     *)
(*                                                                         *)
(* Two choices keep a state small, however long the logs grow:             *)
(*                                                                         *)
(*  - A log is represented by its last entry.  An index and a term         *)
(*    determine an entry and all entries before it (Log Matching, section  *)
(*    5.3).  Commands are left to the check of the clients' history.       *)
(*  - There is no set of messages.  The last four variables summarise what *)
(*    each node may have sent, and a receiver may act on any of that at    *)
(*    any time.  So a message may arrive late, twice, or never.            *)
(*                                                                         *)
(* Three harmless things are allowed beyond Figure 2.  A node may step     *)
(* down at any time.  It may ignore or reject any message.  And a follower *)
(* may delete entries that its leader lacks before it gets a conflicting   *)
(* entry.                                                                  *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets, TLC

CONSTANT Node

VARIABLES
    term,      \* [Node -> Term]   durable: currentTerm
    vote,      \* [Node -> Node]   durable: votedFor, or Nobody
    log,       \* [Node -> Entry]  durable: the last entry of the log
    role,      \* [Node -> {"follower", "candidate", "leader"}]
    commit,    \* [Node -> Index]  commitIndex
    match,     \* [Node -> [Node -> Index]]  a leader's matchIndex
    chosen,    \* the last entry that any leader has committed; only the invariants depend on it
    requests,  \* <<candidate, term>> -> the log with which the candidate asked for votes
    votes,     \* the set of <<voter, candidate, term>> for all votes that were sent
    leaders,   \* term -> its leader's `node`, log when elected (`base`), latest `log` and `commit`
    acked      \* term -> [Node -> the highest index that the node acknowledged in that term]

vars == <<term, vote, log, role, commit, match, chosen, requests, votes, leaders, acked>>

(* Models replace these two sets by small ones. *)
Term == Nat
Index == Nat

Entry == [index : Index, term : Term]
Nobody == "nobody"
Zeros == [n \in Node |-> 0]
Max(a, b) == IF a >= b THEN a ELSE b
Min(a, b) == IF a <= b THEN a ELSE b
IsMajority(nodes) == 2 * Cardinality(nodes) > Cardinality(Node)

-----------------------------------------------------------------------------
(* Logs.  All logs form a tree, in which the entries of a term branch off  *)
(* at the `base` of its leader.  PySyncObj begins each log with the root.  *)

Root == [index |-> 1, term |-> 0]

WasProposed(entry) ==
    IF entry.term \in DOMAIN leaders
    THEN entry.index \in (leaders[entry.term].base.index + 1)..leaders[entry.term].log.index
    ELSE entry = Root

(* The length of the common prefix of two logs. *)
RECURSIVE Shared(_, _)
Shared(a, b) ==
    CASE a.term = b.term -> Min(a.index, b.index)
      [] a.term > b.term -> Shared(leaders[a.term].base, b)
      [] a.term < b.term -> Shared(a, leaders[b.term].base)

Contains(l, entry) == WasProposed(entry) /\ Shared(l, entry) = entry.index

IsUpToDate(l, other) == l.term > other.term \/ (l.term = other.term /\ l.index >= other.index)

(* A follower never deletes an entry that its leader has too, because the  *)
(* leader may have counted that copy.                                      *)
KeepsMatchingEntries(n, t, new) == Shared(new, leaders[t].log) >= Shared(log[n], leaders[t].log)

-----------------------------------------------------------------------------
Init ==
    /\ term = Zeros
    /\ vote = [n \in Node |-> Nobody]
    /\ log = [n \in Node |-> Root]
    /\ role = [n \in Node |-> "follower"]
    /\ commit = [n \in Node |-> Root.index]
    /\ match = [n \in Node |-> Zeros]
    /\ chosen = Root
    /\ requests = <<>>
    /\ votes = {}
    /\ leaders = <<>>
    /\ acked = <<>>

(* A node's vote in term t.  Each new term begins without a vote. *)
VoteIn(n, t) == IF t = term[n] THEN vote[n] ELSE Nobody

TermDoesNotFall(n, t) == t >= term[n]
VotesOncePerTerm(n, t, v) == VoteIn(n, t) \in {Nobody, v}

(* Every change of role, term or vote obeys the two rules above. *)
Become(n, r, t, v) ==
    /\ TermDoesNotFall(n, t)
    /\ VotesOncePerTerm(n, t, v)
    /\ role' = [role EXCEPT ![n] = r]
    /\ term' = [term EXCEPT ![n] = t]
    /\ vote' = [vote EXCEPT ![n] = v]
    /\ match' = [match EXCEPT ![n] = Zeros]

-----------------------------------------------------------------------------
(* Elections (sections 5.2 and 5.4.1). *)

BecomeCandidate(n) ==
    /\ role[n] # "leader"
    /\ Become(n, "candidate", term[n] + 1, n)
    /\ requests' = requests @@ (<<n, term[n] + 1>> :> log[n])
    /\ UNCHANGED <<log, commit, chosen, votes, leaders, acked>>

(* A committed entry is on a majority, so a candidate without it cannot win. *)
GrantVote(n, candidate, t) ==
    /\ n # candidate
    /\ <<candidate, t>> \in DOMAIN requests
    /\ IsUpToDate(requests[candidate, t], log[n])
    /\ Become(n, "follower", t, candidate)
    /\ votes' = votes \cup {<<n, candidate, t>>}
    /\ UNCHANGED <<log, commit, chosen, requests, leaders, acked>>

BecomeLeader(n, voters) ==
    /\ role[n] = "candidate"
    /\ \A voter \in voters : <<voter, n, term[n]>> \in votes
    /\ IsMajority(voters \cup {n})
    /\ Become(n, "leader", term[n], n)
    /\ leaders' = leaders @@ (term[n] :> [node |-> n, base |-> log[n], log |-> log[n], commit |-> commit[n]])
    /\ acked' = acked @@ (term[n] :> Zeros)
    /\ UNCHANGED <<log, commit, chosen, requests, votes>>

(* A node steps down, or takes only the term from a request that it rejects. *)
Follow(n, t) ==
    /\ \E candidate \in Node : <<candidate, t>> \in DOMAIN requests
    /\ Become(n, "follower", t, VoteIn(n, t))
    /\ UNCHANGED <<log, commit, chosen, requests, votes, leaders, acked>>

-----------------------------------------------------------------------------
(* The leader's steps (sections 5.3 and 5.4.2). *)

LeaderAppends(n, last) == role[n] = "leader" /\ last.term = term[n] /\ last.index > log[n].index

Propose(n, last) ==
    /\ LeaderAppends(n, last)
    /\ log' = [log EXCEPT ![n] = last]
    /\ leaders' = [leaders EXCEPT ![term[n]].log = last]
    /\ UNCHANGED <<term, vote, role, commit, match, chosen, requests, votes, acked>>

(* An acknowledgement from an earlier term is about the log that the leader *)
(* had then.  The same index may hold another entry now.                    *)
AckIsOfCurrentTerm(n, ackTerm) == ackTerm = term[n]

CountAck(n, follower, ackTerm, index) ==
    /\ role[n] = "leader"
    /\ AckIsOfCurrentTerm(n, ackTerm)
    /\ ackTerm \in DOMAIN acked /\ index <= acked[ackTerm][follower]
    /\ index > match[n][follower]
    /\ match' = [match EXCEPT ![n][follower] = index]
    /\ UNCHANGED <<term, vote, log, role, commit, chosen, requests, votes, leaders, acked>>

(* An entry of an earlier term can be overwritten even on a majority (Figure 8). *)
EntryIsOfCurrentTerm(n, index) == index > leaders[term[n]].base.index

Commit(n, index) ==
    /\ role[n] = "leader"
    /\ index \in (commit[n] + 1)..log[n].index
    /\ IsMajority({n} \cup {follower \in Node : match[n][follower] >= index})
    /\ EntryIsOfCurrentTerm(n, index)
    /\ commit' = [commit EXCEPT ![n] = index]
    /\ leaders' = [leaders EXCEPT ![term[n]].commit = index]
    /\ chosen' = IF index > chosen.index THEN [index |-> index, term |-> term[n]] ELSE chosen
    /\ UNCHANGED <<term, vote, log, role, match, requests, votes, acked>>

-----------------------------------------------------------------------------
(* The follower's steps (section 5.3).  A request m carries the entries    *)
(* after m.previous, up to m.last.  In a heartbeat, the two are equal.     *)

AppendRequest == [term : Term, previous : Entry, last : Entry, commit : Index]

LeaderMayHaveSent(m, n) ==
    /\ m.term \in DOMAIN leaders
    /\ leaders[m.term].node # n
    /\ m.commit <= leaders[m.term].commit
    /\ Contains(leaders[m.term].log, m.last)
    /\ Contains(m.last, m.previous)

Acknowledge(n, m) ==
    /\ LeaderMayHaveSent(m, n)
    /\ Contains(log[n], m.previous)
    /\ Become(n, "follower", m.term, VoteIn(n, m.term))
    /\ commit' = [commit EXCEPT ![n] = Max(@, Min(m.commit, m.last.index))]
    /\ acked' = [acked EXCEPT ![m.term][n] = Max(@, m.last.index)]
    /\ UNCHANGED <<chosen, requests, votes, leaders>>

(* The follower adds the entries that it lacks, if any. *)
AppendEntries(n, m) ==
    /\ Acknowledge(n, m)
    /\ Shared(log[n], m.last) = Min(log[n].index, m.last.index)
    /\ log' = [log EXCEPT ![n] = IF m.last.index > @.index THEN m.last ELSE @]

(* The follower deletes the end of its log, and adds the request's entries. *)
Truncate(n, m) ==
    /\ Acknowledge(n, m)
    /\ ~Contains(m.last, log[n])
    /\ KeepsMatchingEntries(n, m.term, m.last)
    /\ log' = [log EXCEPT ![n] = m.last]

-----------------------------------------------------------------------------
(* A node restarts with term t, vote v, log l and commit index c.  It may  *)
(* have died in the middle of a step, of which no other node has heard.    *)
(* Its disk then has some or all of that step's writes.                    *)

DiedWhileFollowing(n, t, l) ==
    /\ t \in DOMAIN leaders
    /\ Contains(log[n], l) \/ Contains(leaders[t].log, l)
    /\ KeepsMatchingEntries(n, t, l)

LogSurvives(n, t, l) == l = log[n] \/ LeaderAppends(n, l) \/ DiedWhileFollowing(n, t, l)

Restart(n, t, v, l, c) ==
    /\ Become(n, "follower", t, v)
    /\ LogSurvives(n, t, l)
    /\ c \in Root.index..commit[n]
    /\ log' = [log EXCEPT ![n] = l]
    /\ commit' = [commit EXCEPT ![n] = c]
    /\ leaders' = IF LeaderAppends(n, l) THEN [leaders EXCEPT ![term[n]].log = l] ELSE leaders
    /\ UNCHANGED <<chosen, requests, votes, acked>>

Next ==
    \E n \in Node :
        \/ BecomeCandidate(n)
        \/ \E candidate \in Node, t \in Term : GrantVote(n, candidate, t)
        \/ \E voters \in SUBSET Node : BecomeLeader(n, voters)
        \/ \E t \in Term : Follow(n, t)
        \/ \E last \in Entry : Propose(n, last)
        \/ \E follower \in Node, t \in Term, index \in Index : CountAck(n, follower, t, index)
        \/ \E index \in Index : Commit(n, index)
        \/ \E m \in AppendRequest : AppendEntries(n, m) \/ Truncate(n, m)
        \/ \E t \in Term, v \in Node \cup {Nobody}, l \in Entry, c \in Index : Restart(n, t, v, l, c)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* What Raft promises.  The first three names are those of Figure 3. *)

ElectionSafety == \A n \in Node : role[n] = "leader" => leaders[term[n]].node = n

LeaderCompleteness == \A n \in Node : role[n] = "leader" /\ term[n] >= chosen.term => Contains(log[n], chosen)

StateMachineSafety == \A n \in Node : commit[n] <= Shared(log[n], chosen)

Durability == IsMajority({n \in Node : Contains(log[n], chosen)})
=============================================================================
