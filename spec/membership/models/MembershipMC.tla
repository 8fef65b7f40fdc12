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

(* To read what is known to be chosen shows nothing new. *)
ReadNext ==
    \E nodes \in SUBSET Node, b \in Ballot, e \in 1..Now : ~Chosen(b) /\ Read(nodes, b, e)

CopyNext == \E nodes \in SUBSET Node, b \in Ballot, e \in 1..Now : Copy(nodes, b, e)

(* Every step, node by node. *)
FineNext ==
    \/ \E n \in Node :
           \/ Fence({n}) \/ Drop(n)
           \/ \E e \in 1..Now : Collect(n, e) \/ \E b \in Ballot : Promise({n}, b, e)
           \/ \E e \in 1..Now, other \in Node : Adopt(n, other, e)
           \/ \E b \in Ballot : Accept({n}, b)
    \/ ReadNext \/ CopyNext
    \/ Now < EpochsMax /\ (BeginNext \/ Finish \/ Abandon)

IsLeastQuorum(nodes, e) ==
    /\ IsQuorum(epochs[e], nodes, BothSize)
    /\ \A n \in nodes : ~IsQuorum(epochs[e], nodes \ {n}, BothSize)

FenceNext == copy.fenced = {} /\ \E nodes \in SUBSET Node : Cardinality(nodes) = 2 /\ Fence(nodes)

(* A request reaches a quorum at once, and nobody else. *)
QuorumPromises(b) ==
    /\ attempt[b] = Unused
    /\ \E nodes \in SUBSET Node, e \in 1..Now : IsLeastQuorum(nodes, e) /\ Promise(nodes, b, e)

QuorumAccepts(b) ==
    /\ attempt[b].isProposed /\ attempt[b].nodes = {}
    /\ \E nodes \in SUBSET Node : IsLeastQuorum(nodes, attempt[b].epoch) /\ Accept(nodes, b)

(* Nothing is forgotten here. *)
CoarseNext ==
    \/ \E b \in Ballot : QuorumPromises(b) \/ QuorumAccepts(b)
    \/ FenceNext \/ CopyNext \/ ReadNext
    \/ Now < EpochsMax /\ (BeginNext \/ Finish)

(* An object is at rest on the source, as ballot 1 left it. *)
WrittenInit ==
    /\ epochs = <<Stable(First)>>
    /\ kept = [n \in Node |-> 1]
    /\ row = [n \in Node |->
           IF n \in First.replicas
           THEN [exists |-> TRUE, promised |-> 1, accepted |-> 1, head |-> <<1>>] ELSE NoRow]
    /\ attempt = [[b \in Ballot |-> Unused] EXCEPT ![1] =
           [Unused EXCEPT !.epoch = 1, !.isProposed = TRUE, !.nodes = First.replicas,
                          !.head = <<1>>]]
    /\ copy = NoCopy

(* Writes that began before the move reach one replica, if any, and the new one by healing. *)
StrayNext ==
    \/ \E b \in Ballot :
           \/ Now = 1 /\ QuorumPromises(b)
           \/ attempt[b].nodes = {} /\ Accept({2}, b)
    \/ \E n \in NodesOf(Last) \ First.replicas : Adopt(n, 2, Now)
    \/ FenceNext \/ CopyNext \/ ReadNext
    \/ Now < EpochsMax /\ (BeginNext \/ Finish)

FineSpec == Init /\ [][FineNext]_vars
CoarseSpec == Init /\ [][CoarseNext]_vars
StraySpec == WrittenInit /\ [][StrayNext]_vars

THEOREM WritesSurviveMoves ==
    FineSpec \/ CoarseSpec \/ StraySpec => [](AgreementAcrossEpochs /\ EveryQuorumIsCurrent)
=============================================================================
