-------------------------- MODULE MembershipLostMC --------------------------
(***************************************************************************)
(* One disk is lost while a slot moves: that of the node that leaves, of   *)
(* one that stays, or of the receiver, before or after its copy.  The node *)
(* comes back as in Healing, but it asks enough others on both sides.      *)
(*                                                                         *)
(* It has also lost the epoch that it had recorded, and with it the fence. *)
(* It hears from all others before it votes again, so it learns the latest *)
(* epoch that any of them has recorded.  That may not be the latest one.   *)
(*                                                                         *)
(* What this leaves out: a receiver that is the whole target, and so has   *)
(* no others there (impl/node/membership/register.py).                     *)
(*                                                                         *)
(* The code: impl/node/membership/rejoiner.py, impl/protocol/rejoining.py. *)
(***************************************************************************)
EXTENDS MembershipMC

VARIABLE disk      \* which node has lost its disk, and how far it has come since

allVars == <<vars, disk>>

Behind == IF disk.stage \in {"lost", "fenced"} THEN {disk.node} ELSE {}
Voters == Node \ Behind

(* The driver may have learned before this that the receiver had its copy, so `copy` stays. *)
Lose(n) ==
    /\ disk.stage = "intact"
    /\ disk' = [node |-> n, stage |-> "lost"]
    /\ row' = [row EXCEPT ![n] = NoRow]
    /\ kept' = [kept EXCEPT ![n] = 1]
    /\ UNCHANGED <<epochs, attempt, copy>>

(* All others discard its replies.  Until then, those could still complete a quorum. *)
FenceDisk ==
    /\ disk.stage = "lost"
    /\ disk' = [disk EXCEPT !.stage = "fenced"]
    /\ attempt' = [b \in Ballot |->
           IF IsAcknowledged(b) THEN attempt[b] ELSE [attempt[b] EXCEPT !.nodes = @ \ Behind]]
    /\ UNCHANGED <<epochs, kept, row, copy>>

MayRecover(others, e) ==
    /\ disk.stage = "fenced"
    /\ \A n \in Voters : kept[n] <= e
    /\ others \subseteq Voters
    /\ IsQuorum(epochs[e], others, OthersSize)

VotesAgain(e) == disk' = [disk EXCEPT !.stage = "back"] /\ kept' = [kept EXCEPT ![disk.node] = e]

(* The others promise b.  A head that may not be chosen yet is proposed anew (Healing). *)
Rejoin(others, b, e) ==
    LET found == Newest({ row[n] : n \in others })
        holders == { n \in others : row[n].accepted = found.accepted }
        isChosen == found.accepted = None \/ IsQuorum(epochs[e], holders, WriteSize)
    IN
    /\ MayRecover(others, e)
    /\ disk.node \in NodesOf(epochs[e])
    /\ attempt[b] = Unused
    /\ \A n \in others : b > row[n].promised
    /\ row' = [n \in Node |->
           CASE n = disk.node -> [exists |-> TRUE, promised |-> b, head |-> found.head,
                                  accepted |-> IF isChosen THEN found.accepted ELSE b]
             [] n \in others  -> [row[n] EXCEPT !.exists = TRUE, !.promised = b]
             [] OTHER         -> row[n]]
    /\ attempt' = [attempt EXCEPT ![b] =
           [Unused EXCEPT !.epoch = e, !.isProposed = ~isChosen, !.head = found.head,
                          !.nodes = IF isChosen THEN {} ELSE Behind]]
    /\ VotesAgain(e)
    /\ UNCHANGED <<epochs, copy>>

(* The others know nothing of the path, or the node is no replica. *)
Back(others, e) ==
    /\ MayRecover(others, e)
    /\ disk.node \in NodesOf(epochs[e]) => \A n \in others : ~row[n].exists
    /\ VotesAgain(e)
    /\ UNCHANGED <<epochs, row, attempt, copy>>

-----------------------------------------------------------------------------
Top == CHOOSE b \in Ballot : \A other \in Ballot : other <= b

(* The highest ballot is left to the recovery.  Requests to accept arrive one by one. *)
UsualNext ==
    \/ \E b \in Ballot \ {Top}, nodes \in SUBSET Voters, e \in 1..Now :
           attempt[b] = Unused /\ IsLeastQuorum(nodes, e) /\ Promise(nodes, b, e)
    \/ \E b \in Ballot, n \in Voters : Accept({n}, b)
    \/ \E b \in Ballot, nodes \in SUBSET Voters, e \in 1..Now :
           \/ ~Chosen(b) /\ Read(nodes, b, e)
           \/ Gaining(epochs[e]) \subseteq Voters /\ Copy(nodes, b, e)
    \/ /\ copy.fenced = {} /\ Gaining(Last) \subseteq Voters
       /\ \E nodes \in SUBSET Voters : Cardinality(nodes) = 2 /\ Fence(nodes)
    \/ Now < EpochsMax /\ (BeginNext \/ Finish)

LostNext ==
    \/ UsualNext /\ UNCHANGED disk
    \/ FenceDisk \/ \E n \in Node : Lose(n)
    \/ \E others \in SUBSET Node, e \in 1..Now : Rejoin(others, Top, e) \/ Back(others, e)

LostSpec == Init /\ disk = [node |-> 0, stage |-> "intact"] /\ [][LostNext]_allVars

(* EveryQuorumIsCurrent, of the nodes that vote. *)
VotersAreCurrent == IsCurrentAmong(Voters)

THEOREM WritesSurviveADiskLostDuringAMove ==
    LostSpec => [](AgreementAcrossEpochs /\ VotersAreCurrent)
=============================================================================
