----------------------------- MODULE AnyOrderMC -----------------------------
(***************************************************************************)
(* The steps that traces are replayed against, with any small arguments.   *)
(* Whatever the nodes queue and whenever they poll, a change does not pass *)
(* a write that a write quorum has had since before the change was due.    *)
(* OrderMC shows that this is enough for the rule.                         *)
(***************************************************************************)
EXTENDS Order

VARIABLE stuck  \* history: the nodes that have held the change back ever since it began to wait

(* Node 1 has one change, which waits for new keys.  Each write is a new key on both nodes. *)
Replicas == [nodes |-> Node, quorum |-> 2]
OneReplicaSet == {Replicas}
OneChange == [path : Path, generation : Generation, awaits : {NewKey}]
NewKeyOrNothing == {[rank \in Awaited |-> stamp] : stamp \in {None, 1}}
IsSmall ==
    /\ StampsAscend /\ \A n \in Node : highest[n] <= 1 /\ poll[n][Overwrite] = NoPoll
    /\ passed[1] = {} /\ tickets[2] = Empty /\ poll[2][NewKey] = NoPoll /\ replicaSets[2] # {Replicas}
    /\ Cardinality(replicaSets[1]) = 1

HoldingBack(stamp) ==
    {m \in Node : Oldest(m, NewKey) # None /\ (stamp = None \/ Oldest(m, NewKey) < stamp)}

History ==
    stuck' = IF tickets'[1] = Empty THEN {}
             ELSE IF tickets[1] = Empty THEN HoldingBack(tickets'[1][1].stamp)
             ELSE stuck \cap HoldingBack(None)'

ReportsAreGenuine ==
    \A n \in Node, rank \in Awaited : \A m \in DOMAIN poll'[n][rank].reports \ DOMAIN poll[n][rank].reports :
        MayReport(m, rank, poll'[n][rank].reports[m])

ReplicasAreKnown == \A n \in Node : replicaSets'[n] # {}

AnyNext == Next /\ ReportsAreGenuine /\ ReplicasAreKnown /\ History
AnySpec == Init /\ stuck = {} /\ [][AnyNext]_<<vars, stuck>>

BarriersHold == \A id \in TicketId : MayPass(1, id) => Cardinality(stuck) < Replicas.quorum

THEOREM NoChangePassesAWriteThatAQuorumHasQueued == AnySpec => []BarriersHold
=============================================================================
