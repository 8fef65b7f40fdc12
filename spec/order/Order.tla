------------------------------- MODULE Order -------------------------------
(****************************************************************************)
(* The order in which the writes of one bucket reach a write-back origin.   *)
(* "Earlier" means acknowledged before the change began.                    *)
(*                                                                          *)
(*  - A plain put of a new key waits for nothing.                           *)
(*  - An overwrite or a conditional write waits for every earlier new key.  *)
(*  - A deletion waits for every earlier new key, and for every earlier     *)
(*    overwrite or a later version of that object.                          *)
(*                                                                          *)
(* The target of a copy counts as a new key for those that wait.  There is  *)
(* no log, and no clock is trusted.  Each write has a stamp, and stays in   *)
(* the queues of a write quorum until it is shipped.  A change needs an     *)
(* exact stamp: one above those of all earlier writes.  It passes once      *)
(* nodes that overlap every write quorum have nothing queued below that.    *)
(*                                                                          *)
(* The first part says how a write changes the chain of a path, as          *)
(* impl/protocol/order.py does.  The second part has the steps of the       *)
(* nodes (impl/origin/exclusive/shipping/order), and manifest.toml replays  *)
(* them.  OrderMC joins both parts with clients, registers and an origin,   *)
(* and states the rule above without stamps.                                *)
(*                                                                          *)
(* What this leaves out:                                                    *)
(*                                                                          *)
(*  - Spilling.  It changes where a kept head is stored, and not the chain. *)
(*  - The records of versions (Records), and amendments such as tags.       *)
(*  - Objects that the origin refuses, drains, transfers, and prefixes in   *)
(*    other modes.  Nothing is claimed about these.                         *)
(*  - Lost disks and moving slots.  A node's report counts for all of its   *)
(*    slots here.                                                           *)
(****************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets, TLC

CONSTANTS Node, Path, Generation, Stamp, TicketId

None == 0  \* no stamp, or no rank to wait for
ASSUME StampsArePositive == None \notin Stamp

Max(a, b) == IF a >= b THEN a ELSE b
Highest(numbers) == CHOOSE x \in numbers : \A y \in numbers : y <= x
Last(sequence) == sequence[Len(sequence)]

(* The rank of a write says how much later changes depend on it.  A change awaits one rank, and *)
(* so waits for the earlier writes of that rank and above.                                      *)
Removal == 1
Overwrite == 2
NewKey == 3
Awaited == {Overwrite, NewKey}

-----------------------------------------------------------------------------
(* A chain is a sequence of entries: the replaced heads that a path keeps, and then its head. *)
(* `since` is the stamp of the oldest write for which an entry stands in.                     *)

Unshipped(chain, shipped) == SelectSeq(chain, LAMBDA entry : entry.generation > shipped)

(* A path's entries are shipped in turn.  So nothing of a lower rank may stay before a new key: *)
(* it would wait for that key, or for one that waits for that key.                              *)
IsKept(entry, later) ==
    \/ entry.rank = NewKey
    \/ /\ entry.isSealed \/ (entry.rank = Overwrite /\ later[1].rank = Removal)
       /\ \A i \in DOMAIN later : later[i].rank # NewKey

StandingIn(entry, dropped) ==
    [entry EXCEPT !.since = dropped.since, !.isMerged = TRUE,
                  !.rank = IF @ = Removal THEN @ ELSE Max(@, dropped.rank)]

RECURSIVE Compacted(_)
Compacted(chain) ==
    IF Len(chain) = 1 THEN chain
    ELSE LET later == Compacted(Tail(chain)) IN
         IF IsKept(chain[1], later) THEN <<chain[1]>> \o later
         ELSE <<StandingIn(later[1], chain[1])>> \o Tail(later)

(* A new key that waits must have an exact stamp from the start.  If it got one when it is due, *)
(* two such keys could wait for each other.  A deletion asks for a put that may follow it.      *)
NeedsExactStamp(kind) == kind \in {"create", "copy", "delete"}

(* `queued` is what the coordinator takes to be unshipped, and `exists` is whether it knows of an *)
(* object.  "create" and "update" are conditional.  A put over a queued deletion replaces an      *)
(* object at the origin, so it takes the place of that deletion.                                  *)
Write(queued, kind, generation, exists, stamp) ==
    LET followsRemoval == queued # <<>> /\ ~exists /\ kind # "delete"
        inherits == followsRemoval /\ ~NeedsExactStamp(kind)
        own == IF queued = <<>> THEN stamp
               ELSE IF inherits THEN Last(queued).stamp ELSE Max(stamp, Last(queued).stamp)
        isExact == IF inherits THEN Last(queued).isExact ELSE NeedsExactStamp(kind)
        waits == exists \/ followsRemoval \/ kind \in {"create", "update"}
        isNew == (kind = "copy" \/ ~exists) /\ (isExact \/ ~waits)
    IN  Compacted(Append(queued,
            [generation |-> generation, stamp |-> own, since |-> own, isExact |-> isExact,
             rank |-> IF kind = "delete" THEN Removal ELSE IF isNew THEN NewKey ELSE Overwrite,
             awaits |-> IF kind = "delete" THEN Overwrite ELSE IF waits THEN NewKey ELSE None,
             isMerged |-> FALSE, isSealed |-> FALSE]))

(* A plain put does not ask the origin, so only its shipper learns that it is an overwrite.  The *)
(* shipper may be slow, and a later entry may really be a new key.                               *)
FindObject(chain, generation) ==
    IF chain[1].generation # generation \/ chain[1].awaits # None THEN chain
    ELSE Compacted([chain EXCEPT ![1].awaits = NewKey, ![1].rank = IF chain[1].isExact THEN @ ELSE Overwrite])

(* A head that has replaced a queued write may be replaced in turn, for ever.  A seal keeps it. *)
NeedsSeal(chain) == Len(chain) = 1 /\ chain[1].isMerged /\ ~chain[1].isSealed /\ chain[1].rank # Removal
Seal(chain) == [chain EXCEPT ![Len(chain)].isSealed = TRUE]

Release(chain, generation) == IF Len(chain) > 1 /\ chain[1].generation = generation THEN Tail(chain) ELSE chain

(* The lowest stamp with which unshipped entries hold back a change that awaits `rank`. *)
Holds(queued, rank) ==
    LET needed == SelectSeq(queued, LAMBDA entry : entry.rank >= rank) IN
    IF needed = <<>> THEN None ELSE IF rank = NewKey THEN needed[1].stamp ELSE needed[1].since

-----------------------------------------------------------------------------
VARIABLES queue,        \* by node and queued path: what it Holds, by awaited rank
          highest,      \* by node: the highest stamp that it has ever accepted
          replicaSets,  \* by node: the sets of replicas that may have queued a write
          tickets,      \* by node and id: a change that waits, and its exact stamp if it has one
          poll,         \* by node and rank: the tickets that it began with, and the reports so far
          passed        \* by node: the changes that it may ship

ofQueues == <<queue, highest>>
ofBarriers == <<replicaSets, tickets, poll, passed>>
vars == <<ofQueues, ofBarriers>>

Change == [path : Path, generation : Generation, awaits : Awaited]
Held == [Awaited -> Stamp \cup {None}]
Report == [stamp : Stamp, oldest : Stamp \cup {None}]
ReplicaSet == [nodes : SUBSET Node, quorum : 1..Cardinality(Node)]

Empty == [x \in {} |-> None]
Without(f, key) == [k \in DOMAIN f \ {key} |-> f[k]]
NoPoll == [serves |-> {}, reports |-> Empty]
IsBelow(oldest, stamp) == oldest # None /\ oldest < stamp

(* The nodes overlap every write quorum, so one of them has each acknowledged write. *)
Covers(nodes, sets) == \A set \in sets : Cardinality(set.nodes \ nodes) < set.quorum

Oldest(n, rank) ==
    LET stamps == {queue[n][p][rank] : p \in DOMAIN queue[n]} \ {None} IN
    IF stamps = {} THEN None ELSE CHOOSE x \in stamps : \A y \in stamps : x <= y

InitWith(sets) ==
    /\ queue = [n \in Node |-> Empty] /\ highest = [n \in Node |-> None]
    /\ replicaSets = [n \in Node |-> sets]
    /\ tickets = [n \in Node |-> Empty] /\ passed = [n \in Node |-> {}]
    /\ poll = [n \in Node |-> [rank \in Awaited |-> NoPoll]]

(* A node that knows no better needs a report from every node. *)
Init == InitWith({[nodes |-> Node, quorum |-> 1]})

LearnReplicas(n, sets) ==
    replicaSets' = [replicaSets EXCEPT ![n] = sets] /\ UNCHANGED <<ofQueues, tickets, poll, passed>>

Queued(old, p, held) == IF \A rank \in Awaited : held[rank] = None THEN Without(old, p) ELSE (p :> held) @@ old

(* A replica accepts a head with this stamp, or records a shipment. *)
Enqueue(n, p, held, stamp) ==
    /\ queue' = [queue EXCEPT ![n] = Queued(@, p, held)]
    /\ highest' = [highest EXCEPT ![n] = Max(@, stamp)]
    /\ UNCHANGED ofBarriers

(* A node that has not read all of its queue reports a lower bound. *)
MayReport(n, rank, report) ==
    /\ report.stamp > highest[n]
    /\ \A p \in DOMAIN queue[n] :
           queue[n][p][rank] # None => report.oldest # None /\ report.oldest <= queue[n][p][rank]

ReportOldest(n, rank, report) == MayReport(n, rank, report) /\ UNCHANGED vars

(* A shipper finds that a change is due.  `stamp` is None unless the write has an exact one. *)
AwaitBarrier(n, id, change, stamp) ==
    /\ id \notin DOMAIN tickets[n]
    /\ tickets' = [tickets EXCEPT ![n] = (id :> [change |-> change, stamp |-> stamp]) @@ @]
    /\ UNCHANGED <<ofQueues, replicaSets, poll, passed>>

(* One poll serves any number of changes, but none that arrives later: until a change begins, an *)
(* earlier write may be acknowledged with any stamp.                                             *)
Waiting(n, rank) == {id \in DOMAIN tickets[n] : tickets[n][id].change.awaits = rank}
BeginPoll(n, rank) ==
    /\ poll' = [poll EXCEPT ![n][rank] = [serves |-> Waiting(n, rank), reports |-> Empty]]
    /\ UNCHANGED <<ofQueues, replicaSets, tickets, passed>>

ReceiveReport(n, rank, from, report) ==
    /\ from \notin DOMAIN poll[n][rank].reports
    /\ poll' = [poll EXCEPT ![n][rank].reports = (from :> report) @@ @]
    /\ UNCHANGED <<ofQueues, replicaSets, tickets, passed>>

PollOf(n, id) == poll[n][tickets[n][id].change.awaits]
IsServed(n, id) == id \in DOMAIN tickets[n] /\ id \in PollOf(n, id).serves

MayTakeStamp(n, id) ==
    IsServed(n, id) /\ tickets[n][id].stamp = None /\ Covers(DOMAIN PollOf(n, id).reports, replicaSets[n])

(* A ticket keeps its stamp, so that writes with higher stamps cannot hold it back. *)
TakeStamp(n, id) ==
    /\ MayTakeStamp(n, id)
    /\ LET reports == PollOf(n, id).reports IN
       tickets' = [tickets EXCEPT ![n][id].stamp = Highest({None} \cup {reports[m].stamp : m \in DOMAIN reports})]
    /\ UNCHANGED <<ofQueues, replicaSets, poll, passed>>

Clear(reports, stamp) == {m \in DOMAIN reports : ~IsBelow(reports[m].oldest, stamp)}
MayPass(n, id) ==
    /\ IsServed(n, id)
    /\ tickets[n][id].stamp # None
    /\ Covers(Clear(PollOf(n, id).reports, tickets[n][id].stamp), replicaSets[n])

Pass(n, id) ==
    /\ MayPass(n, id)
    /\ passed' = [passed EXCEPT ![n] = @ \cup {tickets[n][id].change}]
    /\ tickets' = [tickets EXCEPT ![n] = Without(@, id)]
    /\ poll' = [poll EXCEPT ![n][tickets[n][id].change.awaits].serves = @ \ {id}]
    /\ UNCHANGED <<ofQueues, replicaSets>>

(* A node sends a change that has had to wait.  Tiering has the rest of a shipment. *)
ShipChange(n, change) == change \in passed[n] /\ UNCHANGED vars

(* The queues are durable, and nothing else is. *)
Crash(n) ==
    /\ tickets' = [tickets EXCEPT ![n] = Empty]
    /\ poll' = [poll EXCEPT ![n] = [rank \in Awaited |-> NoPoll]]
    /\ passed' = [passed EXCEPT ![n] = {}]
    /\ UNCHANGED <<ofQueues, replicaSets>>

Next ==
    \/ \E n \in Node, sets \in SUBSET ReplicaSet : LearnReplicas(n, sets)
    \/ \E n \in Node, p \in Path, held \in Held, stamp \in Stamp \cup {None} : Enqueue(n, p, held, stamp)
    \/ \E n \in Node, rank \in Awaited, report \in Report : ReportOldest(n, rank, report)
    \/ \E n \in Node, id \in TicketId, change \in Change, stamp \in Stamp \cup {None} :
           AwaitBarrier(n, id, change, stamp)
    \/ \E n \in Node, rank \in Awaited : BeginPoll(n, rank)
    \/ \E n, from \in Node, rank \in Awaited, report \in Report : ReceiveReport(n, rank, from, report)
    \/ \E n \in Node, id \in TicketId : TakeStamp(n, id) \/ Pass(n, id)
    \/ \E n \in Node, change \in Change : ShipChange(n, change)
    \/ \E n \in Node : Crash(n)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Stamps do not fall along a chain.  So a node's next stamp is above all that it has queued, and *)
(* whatever holds back an overwrite also holds back a deletion with the same stamp.               *)
StampsAscend ==
    \A n \in Node : \A p \in DOMAIN queue[n] :
        LET held == queue[n][p] IN
        /\ held[Overwrite] \in 1..highest[n]
        /\ held[NewKey] # None => held[NewKey] \in held[Overwrite]..highest[n]
=============================================================================
