----------------------------- MODULE Consensus -----------------------------
(* What one node of node.rs may do: Raft's elections and log replication.   *)
(* Sections (5.2) are those of Ongaro and Ousterhout, "In Search of an      *)
(* Understandable Consensus Algorithm", 2014.                               *)
(*                                                                          *)
(* No variable holds the messages. An action that receives m assumes that   *)
(* m was sent: Next ensures that in the model, and the manifest's causes do *)
(* in a trace.                                                              *)
EXTENDS FiniteSets, Integers, Sequences

CONSTANT Node

VARIABLES
    term, vote, log, \* in memory; Save copies them to the disk
    disk,
    role,
    round,           \* what a candidate or leader knows in its term
    committed        \* history: the longest log that any leader has committed

vars == <<term, vote, log, disk, role, round, committed>>

Nobody == "nobody"
NewRound == [voters |-> {}, matched |-> [p \in Node |-> 0], commit |-> 0]
Durable(n) == [term |-> term[n], vote |-> vote[n], log |-> log[n]]

IsMajority(nodes) == 2 * Cardinality(nodes) > Cardinality(Node)
IsPrefix(s, t) == Len(s) <= Len(t) /\ s = SubSeq(t, 1, Len(s))
TermAt(s, index) == IF index = 0 THEN 0 ELSE s[index].term
LastTerm(s) == TermAt(s, Len(s))

(* Every message names a position in its sender's log: index and logTerm.   *)
(* Two logs that share a position are equal up to it (5.3).                 *)
Matches(n, m) == m.index <= Len(log[n]) /\ TermAt(log[n], m.index) = m.logTerm
IsCurrent(n, m, kind) == m.kind = kind /\ m.to = n /\ m.term = term[n]

Init ==
    /\ term = [n \in Node |-> 0]
    /\ vote = [n \in Node |-> Nobody]
    /\ log = [n \in Node |-> <<>>]
    /\ disk = [n \in Node |-> Durable(n)]
    /\ role = [n \in Node |-> "follower"]
    /\ round = [n \in Node |-> NewRound]
    /\ committed = <<>>

Save(n) ==
    /\ disk' = [disk EXCEPT ![n] = Durable(n)]
    /\ UNCHANGED <<term, vote, log, role, round, committed>>

(* A crash during a save leaves either the old state or the new one.        *)
Recoverable(n) == {disk[n], Durable(n)}

Restart(n) ==
    \E found \in Recoverable(n) :
        /\ term' = [term EXCEPT ![n] = found.term]
        /\ vote' = [vote EXCEPT ![n] = found.vote]
        /\ log' = [log EXCEPT ![n] = found.log]
        /\ disk' = [disk EXCEPT ![n] = found]
        /\ role' = [role EXCEPT ![n] = "follower"]
        /\ round' = [round EXCEPT ![n] = NewRound]
        /\ UNCHANGED committed

MaySend(n, m) ==
    /\ disk[n] = Durable(n) \* a node says nothing that a crash could undo
    /\ m.from = n
    /\ m.term = term[n]
    /\ Matches(n, m)
    /\ IsPrefix(m.entries, SubSeq(log[n], m.index + 1, Len(log[n])))
    /\ m.kind = "RequestVote" => role[n] = "candidate" /\ m.index = Len(log[n])
    /\ m.kind = "Vote" => vote[n] = m.to
    /\ m.kind = "Append" => role[n] = "leader"

Send(n, m) ==
    /\ MaySend(n, m)
    /\ UNCHANGED vars

TimeOut(n) ==
    /\ role[n] # "leader"
    /\ term' = [term EXCEPT ![n] = @ + 1]
    /\ vote' = [vote EXCEPT ![n] = n]
    /\ role' = [role EXCEPT ![n] = "candidate"]
    /\ round' = [round EXCEPT ![n] = NewRound]
    /\ UNCHANGED <<log, disk, committed>>

StepDown(n, m) ==
    /\ m.term > term[n]
    /\ term' = [term EXCEPT ![n] = m.term]
    /\ vote' = [vote EXCEPT ![n] = Nobody]
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ round' = [round EXCEPT ![n] = NewRound]
    /\ UNCHANGED <<log, disk, committed>>

GrantVote(n, m) ==
    /\ IsCurrent(n, m, "RequestVote")
    /\ vote[n] = Nobody \* one vote in each term (5.2)
    /\ m.logTerm >= LastTerm(log[n]) \* the candidate is up to date (5.4.1)
    /\ m.logTerm = LastTerm(log[n]) => m.index >= Len(log[n])
    /\ vote' = [vote EXCEPT ![n] = m.from]
    /\ UNCHANGED <<term, log, disk, role, round, committed>>

CountVote(n, m) ==
    /\ IsCurrent(n, m, "Vote")
    /\ role[n] = "candidate"
    /\ round' = [round EXCEPT ![n].voters = @ \cup {m.from}]
    /\ role' = [role EXCEPT ![n] = IF IsMajority(round[n].voters \cup {m.from, n}) THEN "leader" ELSE @]
    /\ UNCHANGED <<term, vote, log, disk, committed>>

Propose(n, command) ==
    /\ role[n] = "leader"
    /\ log' = [log EXCEPT ![n] = Append(@, [term |-> term[n], command |-> command])]
    /\ UNCHANGED <<term, vote, disk, role, round, committed>>

(* A late message must not remove entries that a newer one has added.       *)
Merged(own, offered) == IF IsPrefix(offered, own) THEN own ELSE offered

Accept(n, m) ==
    /\ IsCurrent(n, m, "Append")
    /\ Matches(n, m)
    /\ log' = [log EXCEPT ![n] = Merged(@, SubSeq(@, 1, m.index) \o m.entries)]
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ UNCHANGED <<term, vote, disk, round, committed>>

CountAck(n, m) ==
    /\ IsCurrent(n, m, "Ack")
    /\ role[n] = "leader"
    /\ Matches(n, m)
    /\ m.index > round[n].matched[m.from]
    /\ round' = [round EXCEPT ![n].matched[m.from] = m.index]
    /\ UNCHANGED <<term, vote, log, disk, role, committed>>

Commit(n, index) ==
    /\ role[n] = "leader"
    /\ index \in (round[n].commit + 1)..Len(log[n])
    /\ log[n][index].term = term[n] \* copies of an older entry prove nothing (5.4.2)
    /\ IsMajority({n} \cup {p \in Node : round[n].matched[p] >= index})
    /\ round' = [round EXCEPT ![n].commit = index]
    /\ committed' = IF index > Len(committed) THEN SubSeq(log[n], 1, index) ELSE committed
    /\ UNCHANGED <<term, vote, log, disk, role>>

Receive(n, m) == StepDown(n, m) \/ GrantVote(n, m) \/ CountVote(n, m) \/ Accept(n, m) \/ CountAck(n, m)

-----------------------------------------------------------------------------
(* The simplest network: a message may arrive while its sender could still  *)
(* send it. ConsensusMC adds late messages.                                 *)
Message(n, kind, to, index) ==
    [kind |-> kind, from |-> n, to |-> to, term |-> term[n], index |-> index, logTerm |-> TermAt(log[n], index),
     entries |-> IF kind = "Append" THEN SubSeq(log[n], index + 1, Len(log[n])) ELSE <<>>]

Kinds == {"RequestVote", "Vote", "Append", "Ack"}

Sendable(n) ==
    {m \in {Message(n, kind, to, index) : kind \in Kinds, to \in Node \ {n}, index \in 0..Len(log[n])} : MaySend(n, m)}

Inbox(n) == {m \in UNION {Sendable(p) : p \in Node \ {n}} : m.to = n}

Next ==
    \E n \in Node :
        \/ Save(n)
        \/ Restart(n)
        \/ TimeOut(n)
        \/ \E command \in {"x=1"} : Propose(n, command)
        \/ \E index \in 1..Len(log[n]) : Commit(n, index)
        \/ \E m \in Sendable(n) : Send(n, m)
        \/ \E m \in Inbox(n) : Receive(n, m)

-----------------------------------------------------------------------------
Leaders == {n \in Node : role[n] = "leader"}

ElectionSafety == \A a, b \in Leaders : term[a] = term[b] => a = b

LeaderCompleteness == \A n \in Leaders : term[n] >= LastTerm(committed) => IsPrefix(committed, log[n])

StateMachineSafety == \A n \in Leaders : IsPrefix(SubSeq(log[n], 1, round[n].commit), committed)

Durability == IsMajority({n \in Node : IsPrefix(committed, disk[n].log)})
=============================================================================
