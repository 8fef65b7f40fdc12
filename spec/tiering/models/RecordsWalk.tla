----------------------------- MODULE RecordsWalk ----------------------------
(***************************************************************************)
(* Random behaviours of Records: see Walk.  Each state shows the requests  *)
(* that must wait.  The code must ship something else first in exactly     *)
(* these cases.                                                            *)
(***************************************************************************)
EXTENDS Records, Walk

WalkInit == Init /\ watched = Last /\ step = <<"Init">>

WalkNext ==
    /\ Say([object    |-> ~ENABLED ShipObject,
            records   |-> {v \in versions \cap bodies : ~ENABLED ShipRecord(v)},
            deletions |-> {v \in records \ versions : ~ENABLED DeleteRecord(v)}])
    /\ \/ Do(<<"Write", written'>>, Write)
       \/ Do(<<"ShipObject">>, ShipObject)
       \/ \E v \in 1..Last :
           \/ Every(5) /\ Do(<<"Remove", v>>, Remove(v))
           \/ v \notin bodies /\ Do(<<"ShipBody", v>>, ShipBody(v))
           \/ v \notin creations /\ Do(<<"ShipRecord", v>>, ShipRecord(v))
           \/ v \notin records /\ Do(<<"Arrive", v>>, Arrive(v))
           \/ Do(<<"DeleteRecord", v>>, DeleteRecord(v))
=============================================================================
