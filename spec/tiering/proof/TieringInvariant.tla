-------------------------- MODULE TieringInvariant --------------------------
(***************************************************************************)
(* Why the cache loses nothing: an inductive invariant of MCSpec in        *)
(* TieringMC.  It has three layers.  The second and the third each rely    *)
(* only on the first.  docs/internals/proof.md gives the argument in plain *)
(* words.                                                                  *)
(*                                                                         *)
(* This module has no proofs, so TLC can read it, too                      *)
(* (TieringInvariantMC).                                                   *)
(***************************************************************************)
EXTENDS TieringMC

(* A head is chosen only if some replica has its body.  Otherwise, the body is lost at once. *)
ASSUME BodiesArePlaced == {} \notin Placed

-----------------------------------------------------------------------------
(* Layer 1: rounds, probes, requests and records are about heads that were chosen. *)

Round == [generation : Nat, since : SUBSET Node]
ProbeResult == [head : HeadRead, found : ObjectFound, record : Nat]
Condition == [kind : {"absent", "etag_is"}, etag : Nat]
Request == [by : Node, head : HeadRead, seen : ObjectFound, condition : Condition, since : SUBSET Node]

(* Each variable that the proof looks at has its type. *)
Typed ==
    /\ newest \in 0..Len(Heads) /\ origin \in ObjectFound /\ requests \subseteq Request
    /\ probed \in [Node -> ProbeResult] /\ round \in [Node -> Round]
    /\ recorded \subseteq [generation : Nat, finalized : BOOLEAN]
    /\ knows \in [Node -> Nat] /\ archived \in [Node -> Nat] /\ has \in [Node -> Nat] /\ forgot \in [Node -> Nat]
    /\ finalized \in [Node -> BOOLEAN] /\ evicted \in [Node -> BOOLEAN] /\ calm \in [Node -> BOOLEAN]

(* No node knows of a generation that has not been written. *)
NothingIsAhead ==
    /\ \A n \in Node : knows[n] <= newest /\ has[n] <= newest /\ forgot[n] <= newest /\ round[n].generation <= newest
    /\ \A record \in recorded : record.generation <= newest

IsChosen(head) == head.generation \in 1..newest /\ head = HeadOf(head.generation)

(* An object is genuine if it has the bytes of the generation that it claims, or claims none. *)
IsGenuine(object) ==
    object.generation > 0 =>
        object.generation <= newest /\ object.etag = Heads[object.generation] /\ object.etag # Deleted

(* The origin's object is genuine.  If the initial one is not, no probe ever accepts it. *)
OriginIsGenuine == IsGenuine(origin) \/ (sent = {} /\ \A n \in Node : probed[n] = NoProbe)

(* A probe has the head of its round, and has found a genuine object. *)
ProbesOK ==
    \A n \in Node : probed[n] # NoProbe =>
        IsChosen(probed[n].head) /\ probed[n].head.generation = round[n].generation /\ IsGenuine(probed[n].found)

MayReplace(r) == r.seen.generation < r.head.generation /\ ~IsConflict(r.seen) /\ r.condition = Unchanged(r.seen)

(* A request ships a chosen head.  Its condition names no object, an older body or admitted *)
(* bytes.                                                                                   *)
RequestsOK == \A r \in requests : IsChosen(r.head) /\ IsGenuine(r.seen) /\ MayReplace(r)

IsRecorded(n) == \E record \in recorded : record.generation = archived[n] /\ record.finalized = finalized[n]

(* Each node's record is among those that were ever made. *)
RecordsOK == \A n \in Node : archived[n] > 0 => IsRecorded(n)

Structure == Typed /\ NothingIsAhead /\ OriginIsGenuine /\ ProbesOK /\ RequestsOK /\ RecordsOK

-----------------------------------------------------------------------------
(* Layer 2: a node knows only what the origin has held. *)

(* The origin has reached the generation of its object or, if it is empty, that of each deletion. *)
OriginIsReached ==
    /\ reached \in Nat
    /\ origin.present /\ newest > 0 => origin.generation <= reached
    /\ ~origin.present => \A g \in 1..newest : IsDeleted(g) => g <= reached

(* The origin has reached each generation that a probe or a response has shown. *)
KnownIsReached == \A n \in Node : knows[n] <= reached

Knowledge == AcknowledgedIsAtOrigin /\ (Responses => OriginIsReached /\ KnownIsReached)

-----------------------------------------------------------------------------
(* Layer 3: no late request can take away an evicted body.  Only the newest head matters, and    *)
(* nothing is known of a head when it is written.  So most conjuncts begin anew with each write. *)

HasBody == newest > 0 /\ ~IsDeleted(newest)

(* The origin has an object of ours with the newest bytes, though perhaps of an older generation. *)
HoldsBody == origin.present /\ origin.generation > 0 /\ origin.etag = Heads[newest]
HoldsNewest == IF IsDeleted(newest) THEN ~origin.present ELSE HoldsBody

(* The origin holds the newest head, and will do so until the next write. *)
IsSettled == HoldsNewest /\ NothingBefore(newest)

(* Generation g is a deletion, and nothing older is alive, is in the origin, or is named by a *)
(* probe or a request.                                                                        *)
IsCleanBreak(g) ==
    /\ IsDeleted(g) /\ NothingBefore(g)
    /\ origin.present => origin.generation > g
    /\ \A r \in requests : r.seen.present => r.seen.generation > g
    /\ \A n \in Node : probed[n].found.present => probed[n].found.generation > g

(* A node that waits to finalize the newest head waits for each older round and request. *)
OlderIsAwaited ==
    \A n \in Node : Waits(n) /\ archived[n] = newest =>
        /\ \A r \in requests : r.head.generation < newest => n \in r.since
        /\ \A m \in Node : round[m].generation \in 1..(newest - 1) => n \in round[m].since

(* If a probe after that wait shows the newest head, that head is settled. *)
CalmIsSettled == \A n \in Node : newest > 0 /\ calm[n] /\ archived[n] = newest /\ Shows(probed[n]) = newest => IsSettled

(* If the newest head is finalized, it is settled or is the first of its register. *)
FinalizedIsSettled ==
    \A record \in recorded :
        newest > 0 /\ record.generation = newest /\ record.finalized => IsSettled \/ IsFirst(newest)

(* A head that is forgotten while it is the newest is a clean break. *)
ForgottenIsClean == \A n \in Node : newest > 0 /\ forgot[n] = newest => IsCleanBreak(newest)

(* Such a head remains a clean break, so later registers need not know what came before it. *)
EndedIsClean == \A g \in ended : g \in 1..newest /\ IsCleanBreak(g)

IsKnown == (\E n \in Node : knows[n] = newest) \/ (\E record \in recorded : record.generation = newest)

(* Once a node has seen the newest body in the origin, it stays there unless its bytes have *)
(* returned.                                                                                *)
KnownStays == HasBody /\ IsKnown /\ ~HasReturned(newest) => HoldsBody

(* If any replica has evicted the newest body, the origin has it, and no request can take it *)
(* away.                                                                                     *)
EvictedIsSafe ==
    \A n \in Node : HasBody /\ has[n] = newest /\ evicted[n] => HoldsBody /\ (HasReturned(newest) => IsSettled)

(* Some replica has the newest head, unless that is a deletion. *)
NewestIsPlaced == HasBody => \E n \in Node : has[n] = newest

Custody ==
    /\ OlderIsAwaited /\ CalmIsSettled /\ FinalizedIsSettled /\ ForgottenIsClean /\ EndedIsClean
    /\ KnownStays /\ EvictedIsSafe /\ NewestIsPlaced

Invariant == Structure /\ Knowledge /\ Custody
=============================================================================
