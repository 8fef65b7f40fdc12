-------------------------- MODULE BucketRefinesS3 --------------------------
(***************************************************************************)
(* Bucket refines the store of S3: each of its steps changes the bucket    *)
(* and its acknowledged objects as one S3 request does, or not at all.     *)
(* Bucket has neither reads nor bodies, so calls are not mapped.           *)
(*                                                                         *)
(* The restriction to acknowledged objects is needed.  A write that loses  *)
(* against DeleteBucket is stored for a moment before it is taken back,    *)
(* and is visible if the bucket is created again in that moment.  S3 has   *)
(* no such step: see the spec mutant `unacknowledged-objects-count`.       *)
(***************************************************************************)
EXTENDS BucketMC

R == INSTANCE S3Requests

IsAcknowledged(k) ==
    \E w \in Writer :
        KeyOf(w) = k /\ writer[w].step = "acknowledged" /\ writer[w].generation > removed[k]

Exists(k) == object[k].live /\ IsAcknowledged(k)

Store ==
    [state    |-> IF bucket.live THEN "unversioned" ELSE "absent",
     versions |-> [k \in Key |-> IF Exists(k) THEN <<[id |-> 0, body |-> <<1>>]>> ELSE <<>>],
     uploads  |-> <<>>,
     issued   |-> {}]

(* An object may disappear only in a step in which a client deletes it. *)
Requests ==
    { R!Plain("CreateBucket", 0), R!Plain("DeleteBucket", 0) }
    \cup { R!Put(k, <<1>>) : k \in Key }
    \cup { R!Delete(k) : k \in { each \in Key : removed'[each] # removed[each] } }

S3 == INSTANCE S3 WITH Id <- {1}, Call <- {}, AnyRequest <- {}, store <- Store, calls <- <<>>

ChangesAsS3Does ==
    /\ S3!Init
    /\ [][\E r \in Requests : \E outcome \in S3!Outcomes(Store, {Store}, r, 1) :
              S3!IsWrite(outcome) /\ Store' = outcome.store]_Store

THEOREM ABucketChangesOnlyAsRequestsChangeIt == MCSpec => ChangesAsS3Does
=============================================================================
