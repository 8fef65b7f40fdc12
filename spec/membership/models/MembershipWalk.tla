--------------------------- MODULE MembershipWalk ---------------------------
(***************************************************************************)
(* Random behaviours of Membership: see Walk.  A slot with three replicas  *)
(* moves among four nodes.  Nothing is collected, so there are no floors.  *)
(***************************************************************************)
EXTENDS Membership, Walk

FirstThree == Majority({"1", "2", "3"})
Ballots == 1..12

WalkInit == Init /\ step = <<"Init">>

(* A new attempt begins in the last epoch.  An earlier one stays in its own. *)
Attempts(n, b) ==
    \/ /\ attempt[b].epoch = None => Every(5) /\ (b = 1 \/ attempt[b - 1].epoch # None) = TRUE
       /\ LET e == IF attempt[b].epoch = None THEN Now ELSE attempt[b].epoch
          IN  Do(<<"Promise", n, b, e>>, Promise({n}, b, e))
    \/ row[n].accepted # b /\ Do(<<"Accept", n, b>>, Accept({n}, b))

Copies(nodes) ==
    LET copying == \E b \in Ballot : Copy(nodes, b, Now)
    IN  \/ Weight(4) /\ Do(<<"Copy", nodes>>, copying)
        \/ Every(4) /\ ~ENABLED copying /\ Do(<<"CopyInVain", nodes>>, UNCHANGED vars)

WalkNext ==
    /\ Say([rows     |-> {<<n, row[n].promised, row[n].accepted, Len(row[n].head)>> : n \in Node},
            proposed |-> {b \in Ballot : attempt[b].isProposed},
            sides    |-> <<Last.source.replicas, Last.target.replicas>>])
    /\ \/ \E n \in Node :
           \/ \E b \in Ballot : Attempts(n, b)
           \/ Every(7) /\ \E other \in Node : Do(<<"Adopt", n, other>>, Adopt(n, other, Now))
           \/ Do(<<"Begin", n>>, Begin(Majority(Node \ {n})))
           \/ IsMoving(Last) /\ Do(<<"Fence">>, Fence({n}))
           \/ Do(<<"Drop", n>>, Drop(n))
       \/ ~copy.isCopied /\ \E nodes \in (SUBSET copy.fenced) \ {{}} : Copies(nodes)
       \/ Every(11) /\ \E nodes \in SUBSET Node, b \in Ballot : Do(<<"Read", nodes>>, Read(nodes, b, Now))
       \/ Do(<<"Finish">>, Finish)
       \/ Every(9) /\ Do(<<"Abandon">>, Abandon)
=============================================================================
