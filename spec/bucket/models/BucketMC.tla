------------------------------ MODULE BucketMC ------------------------------
(***************************************************************************)
(* Bounded models of Bucket: every order of the steps of a few clients.    *)
(* `removed` remembers what clients deleted, so that it does not count as  *)
(* lost.                                                                   *)
(***************************************************************************)
EXTENDS Bucket

CONSTANTS
    EtagMax         \* how often the bucket's register may be written, which bounds the model

ASSUME EtagMax \in Nat

VARIABLE removed    \* [Key -> the generation of the client's last DeleteObject]

allVars == <<vars, removed>>

\* The writers are numbers. With two keys, odd writers share the second one.
OneKey(w) == 1
TwoKeys(w) == 1 + (w % 2)

MCInit == Init /\ removed = [k \in Key |-> 0]

MCRemove(k) == Remove(k) /\ removed' = [removed EXCEPT ![k] = object[k].generation + 1]

MCNext ==
    \/ \E k \in Key : MCRemove(k)
    \/ UNCHANGED removed /\
         ( \/ Create
           \/ \E w \in Writer : Begin(w) \/ Write(w) \/ Revalidate(w) \/ Unmark(w) \/ TakeBack(w)
           \/ \E d \in Deleter :
                  \/ Request(d) \/ Miss(d) \/ Mark(d) \/ Keep(d) \/ Delete(d)
                  \/ \E k \in Key : List(d, k) )

MCSpec == MCInit /\ [][MCNext]_allVars

Bounded == bucket.etag <= EtagMax

-----------------------------------------------------------------------------
(* Every object that was acknowledged, and not deleted *)
(* by a client since, is there, and so is its bucket.  *)
NothingLost ==
    \A w \in Writer :
        (writer[w].step = "acknowledged" /\ writer[w].generation > removed[KeyOf(w)])
            => bucket.live /\ object[KeyOf(w)].live

(* Whatever is left in a deleted bucket is about to be removed by the client that wrote it. *)
GoneIsEmpty ==
    ~bucket.live => \A k \in Key : object[k].live =>
        \E w \in Writer :
            /\ KeyOf(w) = k
            /\ writer[w].generation = object[k].generation
            /\ writer[w].step \in {"written", "marked", "gone"}

(* A client only deletes the bucket that its request was for, never a later one of that name. *)
DeletesItsOwn ==
    \A d \in Deleter :
        (deleter[d].step = "listing" /\ bucket.live /\ bucket.etag = deleter[d].mark)
            => bucket.creation = deleter[d].creation

THEOREM AnAcknowledgedObjectIsNotDeletedWithItsBucket == MCSpec => []NothingLost
THEOREM ADeletedBucketIsEmpty == MCSpec => []GoneIsEmpty
THEOREM ADeleteSparesTheNextBucket == MCSpec => []DeletesItsOwn
=============================================================================
