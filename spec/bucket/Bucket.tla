------------------------------- MODULE Bucket -------------------------------
(***************************************************************************)
(* DeleteBucket concurrent with writes.  A bucket and each of its objects  *)
(* are separate registers.  Each register is linearizable by itself        *)
(* (Register.tla), but nothing is atomic across two of them.  So each side *)
(* announces what it is about to do, and afterwards checks whether the     *)
(* other has announced something, too: Dekker's idea, with conditional     *)
(* writes to break ties.                                                   *)
(*                                                                         *)
(* A step that is never taken is a crash.  There are no locks to be left   *)
(* behind, only a mark, which the next write removes.                      *)
(*                                                                         *)
(* Each read or write of a register is one step here.  That is sound       *)
(* because a register is linearizable: LinearMC.  Of an object there is    *)
(* only whether it exists, and of a bucket only what keeps the two         *)
(* consistent.                                                             *)
(*                                                                         *)
(* The code is impl/services/buckets/guard.py.                             *)
(***************************************************************************)
EXTENDS Naturals

CONSTANTS
    Writer,     \* clients that write one object each
    Deleter,    \* clients that delete the bucket
    Key,
    KeyOf(_)    \* the key that a writer writes

ASSUME WritersHaveKeys == \A w \in Writer : KeyOf(w) \in Key

VARIABLES
    bucket,     \* [live, marked, etag, creation]; an etag is a number that was never used before,
                \* and so is a creation
    object,     \* [Key -> [live, generation]]
    writer,     \* [Writer -> [step, generation, seen, creation]]: seen, the etag of the mark that
                \* it found; creation, that of the bucket that it began with
    deleter     \* [Deleter -> [step, creation, mark, listed]]: creation, of the bucket that it may
                \* delete; listed, the keys that it has looked at and found absent

vars == <<bucket, object, writer, deleter>>

Idle == [step |-> "idle", creation |-> 0, mark |-> 0, listed |-> {}]

Init ==
    /\ bucket = [live |-> TRUE, marked |-> FALSE, etag |-> 1, creation |-> 1]
    /\ object = [k \in Key |-> [live |-> FALSE, generation |-> 0]]
    /\ writer = [w \in Writer |-> [step |-> "idle", generation |-> 0, seen |-> 0, creation |-> 0]]
    /\ deleter = [d \in Deleter |-> Idle]

Rewritten(marked) == [bucket EXCEPT !.marked = marked, !.etag = @ + 1]

Create ==
    /\ ~bucket.live
    /\ bucket' = [live     |-> TRUE,
                  marked   |-> FALSE,
                  etag     |-> bucket.etag + 1,
                  creation |-> bucket.creation + 1]
    /\ UNCHANGED <<object, writer, deleter>>

(* A client deletes an object.  A tombstone does not keep a bucket *)
(* from being deleted, so there is nothing to check afterwards.    *)
Remove(k) ==
    /\ bucket.live
    /\ object[k].live
    /\ object' = [object EXCEPT ![k] = [live |-> FALSE, generation |-> @.generation + 1]]
    /\ UNCHANGED <<bucket, writer, deleter>>

-----------------------------------------------------------------------------
(* A write. *)
Begin(w) ==
    /\ writer[w].step = "idle"
    /\ bucket.live
    /\ writer' = [writer EXCEPT ![w].step = "begun", ![w].creation = bucket.creation]
    /\ UNCHANGED <<bucket, object, deleter>>

Write(w) ==
    LET generation == object[KeyOf(w)].generation + 1 IN
    /\ writer[w].step = "begun"
    /\ object' = [object EXCEPT ![KeyOf(w)] = [live |-> TRUE, generation |-> generation]]
    /\ writer' = [writer EXCEPT ![w].step = "written", ![w].generation = generation]
    /\ UNCHANGED <<bucket, deleter>>

(* What a write reports if it finds its bucket without a mark.  If the bucket was deleted and     *)
(* created again, the write must not report success: another write that found no bucket may have  *)
(* overwritten the object, and then undone both.  Nor can it undo itself: it may have overwritten *)
(* something that was acknowledged in the new bucket.  So it reports an unknown outcome.          *)
Response(w) == IF bucket.creation = writer[w].creation THEN "acknowledged" ELSE "unknown"

(* The second read of the bucket.  If there is no mark, a client that      *)
(* deletes the bucket marks it later, and then lists what is written here. *)
Revalidate(w) ==
    /\ writer[w].step = "written"
    /\ writer' = [writer EXCEPT
           ![w].step =
               IF ~bucket.live THEN "gone" ELSE IF bucket.marked THEN "marked" ELSE Response(w),
           ![w].seen = bucket.etag]
    /\ UNCHANGED <<bucket, object, deleter>>

(* The client that made the mark may have listed before the *)
(* write; without its mark, it cannot delete the bucket.    *)
Unmark(w) ==
    LET isSame == bucket.live /\ bucket.etag = writer[w].seen IN
    /\ writer[w].step = "marked"
    /\ bucket' = IF isSame THEN Rewritten(FALSE) ELSE bucket
    /\ writer' = [writer EXCEPT ![w].step = IF isSame THEN Response(w) ELSE "written"]
    /\ UNCHANGED <<object, deleter>>

(* Conditional, because another client may have written *)
(* there if the bucket was created again meanwhile.     *)
TakeBack(w) ==
    LET k == KeyOf(w)
        isOwn == object[k].live /\ object[k].generation = writer[w].generation
    IN
    /\ writer[w].step = "gone"
    /\ object' = IF isOwn
                 THEN [object EXCEPT ![k] = [live |-> FALSE, generation |-> @.generation + 1]]
                 ELSE object
    /\ writer' = [writer EXCEPT ![w].step = "refused"]
    /\ UNCHANGED <<bucket, deleter>>

-----------------------------------------------------------------------------
(* DeleteBucket.  Whether the client may delete is decided for the bucket that is there now. *)
Request(d) ==
    /\ deleter[d].step = "idle"
    /\ bucket.live
    /\ deleter' = [deleter EXCEPT ![d].step = "begun", ![d].creation = bucket.creation]
    /\ UNCHANGED <<bucket, object, writer>>

(* The request may be late: its bucket was deleted, and perhaps another one has its name. *)
Miss(d) ==
    /\ deleter[d].step = "begun"
    /\ ~bucket.live \/ bucket.creation # deleter[d].creation
    /\ deleter' = [deleter EXCEPT ![d] = Idle]
    /\ UNCHANGED <<bucket, object, writer>>

Mark(d) ==
    LET mark == IF bucket.marked THEN bucket.etag ELSE bucket.etag + 1 IN
    /\ deleter[d].step = "begun"
    /\ bucket.live
    /\ bucket.creation = deleter[d].creation
    /\ bucket' = IF bucket.marked THEN bucket ELSE Rewritten(TRUE)
    /\ deleter' = [deleter EXCEPT ![d].step = "listing", ![d].mark = mark, ![d].listed = {}]
    /\ UNCHANGED <<object, writer>>

(* A list is no snapshot: it looks at one key after the other. *)
List(d, k) ==
    /\ deleter[d].step = "listing"
    /\ k \notin deleter[d].listed
    /\ deleter' = [deleter EXCEPT
           ![d].step = IF object[k].live THEN "not empty" ELSE "listing",
           ![d].listed = @ \cup {k}]
    /\ UNCHANGED <<bucket, object, writer>>

Keep(d) ==
    /\ deleter[d].step = "not empty"
    /\ bucket' = IF bucket.live /\ bucket.etag = deleter[d].mark THEN Rewritten(FALSE) ELSE bucket
    /\ deleter' = [deleter EXCEPT ![d] = Idle]
    /\ UNCHANGED <<object, writer>>

Removed == [bucket EXCEPT !.live = FALSE, !.marked = FALSE]

(* If a write has removed the mark, the client begins again. *)
Delete(d) ==
    LET found == bucket.live /\ bucket.etag = deleter[d].mark IN
    /\ deleter[d].step = "listing"
    /\ deleter[d].listed = Key
    /\ bucket' = IF found THEN Removed ELSE bucket
    /\ deleter' = [deleter EXCEPT
           ![d].step = IF found THEN "idle" ELSE "begun",
           ![d].creation = IF found THEN 0 ELSE @,
           ![d].mark = 0,
           ![d].listed = {}]
    /\ UNCHANGED <<object, writer>>

Next ==
    \/ Create
    \/ \E k \in Key : Remove(k)
    \/ \E w \in Writer : Begin(w) \/ Write(w) \/ Revalidate(w) \/ Unmark(w) \/ TakeBack(w)
    \/ \E d \in Deleter :
           Request(d) \/ Miss(d) \/ Mark(d) \/ Keep(d) \/ Delete(d) \/ \E k \in Key : List(d, k)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
TypeOK ==
    /\ bucket \in [live : BOOLEAN, marked : BOOLEAN, etag : Nat, creation : Nat]
    /\ object \in [Key -> [live : BOOLEAN, generation : Nat]]
    /\ writer \in [Writer ->
           [step       : {"idle", "begun", "written", "marked", "gone",
                          "acknowledged", "refused", "unknown"},
            generation : Nat,
            seen       : Nat,
            creation   : Nat]]
    /\ deleter \in [Deleter ->
           [step     : {"idle", "begun", "listing", "not empty"},
            creation : Nat,
            mark     : Nat,
            listed   : SUBSET Key]]

THEOREM EachVariableHasItsType == Spec => []TypeOK
=============================================================================
