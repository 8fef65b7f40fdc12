------------------------ MODULE MembershipProgressMC ------------------------
(***************************************************************************)
(* A change ends if the receiver and a quorum of both sides stay up.       *)
(*                                                                         *)
(* Only their steps for the move are fair.  The other nodes and the        *)
(* clients may stop at any point, and leave a write half done.  As in any  *)
(* Paxos, the receiver's round must at last have the highest ballot; in    *)
(* the code, random back-off sees to that.                                 *)
(***************************************************************************)
EXTENDS MembershipMC

CONSTANT Ups       \* the sets of nodes that may be the ones to stay up

VARIABLE up

Top == CHOOSE b \in Ballot : \A other \in Ballot : other <= b

ClientNext ==
    \E b \in Ballot \ {Top} :
        QuorumPromises(b) \/ (attempt[b].nodes = {} /\ \E nodes \in SUBSET Node : Accept(nodes, b))

IsFenced == IsMoving(Last) /\ up \cap Last.source.replicas \subseteq copy.fenced

MoveNext ==
    \/ BeginNext
    \/ \E n \in up : Fence({n}) \/ Drop(n)
    \/ \E nodes \in SUBSET up, b \in Ballot : Copy(nodes, b, Now)
    \/ IsFenced /\ \E n \in up : Promise({n}, Top, Now) \/ Accept({n}, Top)
    \/ Finish

allVars == <<vars, up>>

ProgressSpec ==
    /\ Init /\ up \in Ups
    /\ [][(ClientNext \/ MoveNext) /\ UNCHANGED up]_allVars
    /\ WF_allVars(MoveNext /\ UNCHANGED up)

ChangeEnds == <>[](Last = Stable(Majority(Route[Len(Route)])))
OldCopiesGo == <>[](\A n \in up \ NodesOf(Last) : ~row[n].exists)

THEOREM AChangeEndsWhileAQuorumOfBothSidesIsUp == ProgressSpec => ChangeEnds /\ OldCopiesGo

(* The node that leaves is dead, or one that stays. *)
AllButOne == { {1, 2, 4}, {1, 3, 4} }
=============================================================================
