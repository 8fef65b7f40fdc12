----------------------------- MODULE BucketWalk -----------------------------
(***************************************************************************)
(* Random behaviours of Bucket: see Walk.                                  *)
(***************************************************************************)
EXTENDS Bucket, Walk

WalkKeyOf(w) == 1 + (w % 2)
New == {w \in Writer : writer[w].step = "idle"}

(* Mark is a read and a conditional write.  Other steps may come between them. *)
ReadEarly(d) == ~bucket.marked /\ ENABLED Mark(d) /\ UNCHANGED vars

WalkInit == Init /\ step = <<"Init">>

WalkNext ==
    /\ Say([bucket |-> bucket, object |-> [k \in Key |-> <<object[k].live, object[k].generation>>],
            writer |-> [w \in Writer \ New |-> writer[w].step],
            deleting |-> {d \in Deleter : deleter[d].step # "idle"}])
    /\ \/ Do(<<"Create">>, Create)
       \/ \E k \in Key : Do(<<"Remove", k>>, Remove(k))
       \/ \E w \in Writer :
           \/ IsFirst(w, New) /\ Do(<<"Begin", w, KeyOf(w)>>, Begin(w))
           \/ Do(<<"Write", w>>, Write(w))
           \/ Do(<<"Revalidate", w>>, Revalidate(w))
           \/ Do(<<"Unmark", w>>, Unmark(w))
           \/ Do(<<"TakeBack", w>>, TakeBack(w))
       \/ \E d \in Deleter :
           \/ Do(<<"Request", d>>, Request(d))
           \/ Do(<<"ReadEarly", d>>, ReadEarly(d))
           \/ Do(<<"Miss", d>>, Miss(d))
           \/ Weight(2) /\ Do(<<"Mark", d>>, Mark(d))
           \/ \E k \in Key : Weight(2) /\ Do(<<"List", d, k, deleter'[d].listed = Key>>, List(d, k))
           \/ Do(<<"Keep", d>>, Keep(d))
           \/ Weight(2) /\ Do(<<"Delete", d>>, Delete(d))
=============================================================================
