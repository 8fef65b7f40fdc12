---------------------------- MODULE MembershipMC ----------------------------
(***************************************************************************)
(* Bounded models of Membership.  The slot takes a given route, and        *)
(* ballots begin in any order.                                             *)
(***************************************************************************)
EXTENDS Membership

CONSTANTS Route, EpochsMax

ThereAndBack == <<{1}, {2}, {1}>>
OneOfThree == <<{1, 2, 3}, {1, 2, 4}>>
Start == Majority(Route[1])
Moves == Cardinality({ e \in 1..Now : IsMoving(epochs[e]) })

BeginNext == Moves + 2 <= Len(Route) /\ Begin(Majority(Route[Moves + 2]))

(* Every step, node by node. *)
FineNext ==
    \/ \E n \in Node :
           \/ Fence({n}) \/ Drop(n)
           \/ \E e \in 1..Now : Collect(n, e) \/ \E b \in Ballot : Promise({n}, b, e)
           \/ \E b \in Ballot : Accept({n}, b)
    \/ Now < EpochsMax /\ (BeginNext \/ Finish \/ Abandon)

(* Each request reaches a quorum at once, and nobody else.  Nothing is forgotten. *)
CoarseNext ==
    \/ \E nodes \in { some \in SUBSET Node : Cardinality(some) \in {2, 3} } :
           \/ copy = NoCopy /\ Cardinality(nodes) = 2 /\ Fence(nodes)
           \/ \E b \in Ballot, e \in 1..Now :
                  /\ attempt[b].epoch \in {None, e} /\ attempt[b].nodes = {}
                  /\ IsQuorum(epochs[e], nodes, BothSize)
                  /\ \A n \in nodes : ~IsQuorum(epochs[e], nodes \ {n}, BothSize)
                  /\ Promise(nodes, b, e) \/ Accept(nodes, b)
    \/ Now < EpochsMax /\ (BeginNext \/ Finish)

FineSpec == Init /\ [][FineNext]_vars
CoarseSpec == Init /\ [][CoarseNext]_vars
=============================================================================
