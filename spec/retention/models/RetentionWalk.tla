---------------------------- MODULE RetentionWalk ---------------------------
(***************************************************************************)
(* Random behaviours of Retention: see Walk.  A behaviour ends with its    *)
(* version, so removals that succeed are rare.                             *)
(***************************************************************************)
EXTENDS Retention, Walk

WalkInit == Init /\ due /\ step = <<"Init", lock>>

InVain(label) == Do(label, UNCHANGED vars)

Requests(who) ==
    \/ Every(19) /\ Do(<<"Remove", who>>, Remove(who))
    \/ ~ENABLED Remove(who) /\ InVain(<<"RemoveInVain", who>>)
    \/ Every(3) /\ \E new \in Lock \ {lock} :
           \/ Do(<<"Amend", who, new>>, Amend(who, new, due))
           \/ ~ENABLED Amend(who, new, due) /\ InVain(<<"AmendInVain", who, new>>)

WalkNext ==
    /\ Say([exists |-> stored = "version", lock |-> lock, time |-> QuorumTime])
    /\ \/ Do(<<"Collect">>, Collect)
       \/ /\ stored = "version"
          /\ \/ Do(<<"Tick">>, Tick)
             \/ \E n \in Node, time \in Time : time # heard[n] /\ Do(<<"Hear", n, time>>, Hear(n, time))
             \/ Weight(2) /\ \E who \in {"client", "bypass"} : Requests(who)
             \/ Weight(2) /\ Do(<<"Select">>, Select)
             \/ Weight(4) /\ Do(<<"Expire">>, Expire)
             \/ selection # "nothing" /\ ~ENABLED Expire /\ InVain(<<"ExpireInVain">>)
=============================================================================
