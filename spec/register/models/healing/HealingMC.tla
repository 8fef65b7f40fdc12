----------------------------- MODULE HealingMC ------------------------------
(***************************************************************************)
(* Bounded models of forgetting, with the invariants of RegisterPromises.  *)
(*                                                                         *)
(* To get from an empty register to a race around a deletion takes many    *)
(* steps, which RegisterMC covers.  So these models start in the middle of *)
(* one: an object was written, by the claim; one coordinator proposed to   *)
(* overwrite it, but a deletion by another one overtook that; and replicas *)
(* have received some of these requests.  From there, a third coordinator  *)
(* does one more thing to the path, while replicas report to a read what   *)
(* they hold, forget, and receive old requests late and twice.             *)
(***************************************************************************)
EXTENDS RegisterMC

CONSTANTS
    Responses,     \* whether the read itself is answered, too; replicas use its reports in any case
    Apart          \* whether replicas have received different requests

ASSUME Responses \in BOOLEAN /\ Apart \in BOOLEAN

Claimed == BallotOf(0, 1)
Rival == BallotOf(1, 1)
Deleting == BallotOf(1, 2)
After == BallotOf(1, 3)

Written == Plain("put", 1, 1)
Rewritten == Plain("put", 4, 4)
Deletion == Plain("delete", 2, NoEtag)
Object == Apply(Written, NoHead)
Overwrite == Apply(Rewritten, Object)
Tombstone == Apply(Deletion, Object)

Earlier == (Claimed :> Object) @@ (Rival :> Overwrite) @@ (Deleting :> Tombstone)

(* What replicas have received: the first one the deletion; the second perhaps only its   *)
(* prepare; the third anything, including nothing, or a write that the deletion overtook. *)
Received(r) ==
    CASE r = 1 -> { <<Deleting, Deleting>> }
      [] r > 1 /\ ~Apart -> { <<Deleting, Deleting>> }
      [] r = 2 -> { <<Deleting, Deleting>>, <<Deleting, Claimed>> }
      [] r = 3 -> { <<None, None>>, <<Deleting, None>>,
                    <<Claimed, Claimed>>, <<Rival, Rival>>, <<Deleting, Deleting>> }

HealInit ==
    /\ group = [replicas |-> Replicas, preferred |-> Preferred, writeQuorum |-> WriteQuorum]
    /\ \E second \in Received(2), third \in Received(3) :
           LET received == << <<Deleting, Deleting>>, second, third >> IN
           /\ promised = [r \in Replicas |-> received[r][1]]
           /\ accepted = [r \in Replicas |-> received[r][2]]
           /\ head = [r \in Replicas |->
                         IF received[r][2] = None THEN NoHead ELSE Earlier[received[r][2]]]
           /\ reply = [c \in Node |-> [r \in Node |->
                          IF c = Owner(Deleting) /\ received[r][2] = Deleting
                          THEN [promised |-> Deleting, accepted |-> Deleting, head |-> Tombstone]
                          ELSE NoReply]]
           /\ votes = [r \in Replicas |->
                          { b \in {Claimed, received[r][2]} : b <= received[r][2] } \ {None}]
    /\ used = [n \in Node |-> CASE n = Owner(Rival)    -> Rival
                                [] n = Owner(Deleting) -> Deleting
                                [] OTHER               -> None]
    /\ proposed = [b \in DOMAIN Earlier |-> [head |-> Earlier[b], next |-> None]]
    /\ reads = <<>>
    /\ disk = [n \in Node |-> FirstDisk]
    /\ lineage = (Claimed :> <<Written>>)
              @@ (Rival :> <<Written, Rewritten>>)
              @@ (Deleting :> <<Written, Deletion>>)
    /\ start = [b \in DOMAIN Earlier |-> 0]
    /\ attemptStart = [n \in Node |-> 0]
    /\ observed = 0
    /\ responses = {}
    /\ readStart = <<>>
    /\ readResponses = <<>>
    /\ collected = {}
    /\ restarts = 0

(* Quorums larger than necessary are left out, as a coordinator proceeds as soon as it has one. *)
Enough(size) == { counted \in SUBSET Replicas : Cardinality(counted) = size }

Ask(q) == MCReadBegins(q) \/ \E r \in Replicas : ReportsBy(r, q) = {} /\ HReport(r, q)

HealNext ==
    /\ \/ \E c \in Coordinators, b \in Ballot : HPrepare(c, b)
       \/ \E c \in Coordinators, change \in Change, counted \in Enough(ReadQuorum) :
              HPropose(c, counted, change, None)
       \/ \E b \in {Deleting, After} \cap DOMAIN proposed, counted \in Enough(WriteQuorum) :
              HAcknowledge(Owner(b), b, counted)
       \/ \E r \in Replicas, b \in Ballot : HPromise(r, b)
       \/ \E r \in Replicas, b \in DOMAIN proposed : HAccept(r, b)
       \/ \E r \in Replicas, b \in {Claimed, After}, generation \in SlotFloor :
              MCFloor(r, b, generation)
       \/ \E q \in ReadId :
              \/ Ask(q)
              \/ \E r \in Replicas, counted \in SUBSET Replicas : HCollect(r, q, counted)
       \/ \E q \in ReadId, b \in {None} \cup DOMAIN proposed,
              counted \in Enough(Max(WriteQuorum, ReadQuorum)) :
              Responses /\ HRead(q, counted, b)
    /\ UNCHANGED restarts

HealSpec == HealInit /\ [][HealNext]_modelVars

(* A view.  Each replica reports once to a read (Ask), and Collect needs all these reports.  So *)
(* of the promises beside a head, only the highest matters, and only in the reads of ReadId.    *)
WithHighestPromise ==
    LET Reduced(reports) == { [each EXCEPT !.promised = IF each.accepted = None THEN @ ELSE None] : each \in reports }
        Highest(q) == Most({None} \cup { each.promised : each \in UNION { reads[q][r] : r \in DOMAIN reads[q] } })
    IN  <<group, promised, accepted, head, used, proposed, reply, disk, history, restarts,
          [q \in DOMAIN reads |-> [r \in DOMAIN reads[q] |-> Reduced(reads[q][r])]],
          [q \in ReadId \cap DOMAIN reads |-> Highest(q)]>>

THEOREM WhatIsForgottenStaysDeleted == HealSpec => []Promises

-----------------------------------------------------------------------------
JustAfter == { After }
OnlyPut == { Plain("put", 3, 3) }
PutOrRead == { Plain("put", 3, 3), Plain("read", NoWrite, NoEtag) }
=============================================================================
