---------------------------- MODULE StripingAnyMC ---------------------------
(***************************************************************************)
(* Every step of Striping, with all small arguments.  Any task may take    *)
(* any action at any time, as a replay would allow.  The stripe has one    *)
(* data shard, so each of its shards suffices to read it.                  *)
(***************************************************************************)
EXTENDS Striping

CONSTANTS
    M,              \* the number of parity shards
    Replica,
    IsWritten,      \* start with the stripe acknowledged, and all copies stored
    IsPatient,      \* assume GraceOutlastsWrite
    IsMoved,        \* the slot has moved to Replica, but only these nodes are sure to know
    Committing,     \* the replicas that take ReferenceStripe
    LossesMax,
    EntriesMax      \* bounds the replies, marks and pins that exist at once

VARIABLES
    write,          \* "begun", "acknowledged" or "replaced"
    committed,      \* history: the replicas that have had a reference ever since they admitted the stripe
    losses          \* history: how many disks were lost, and shards were corrupted

MCCode == {[k |-> 1, local |-> 0, m |-> M]}
Home == {<<i, i>> : i \in 0..M}
HomeAndSurplus == Home \cup {<<1, 0>>}

(* Nodes may try to claim that the latest epoch has fewer replicas or      *)
(* nodes, or stay in the epoch before a move.                              *)
Latest == [epoch |-> IF IsMoved THEN 1 ELSE 0, replicas |-> Replica, active |-> Cardinality(Node)]
MCView == {Latest, [epoch |-> 0, replicas |-> IF IsMoved THEN Node \ Replica ELSE {0}, active |-> 1]}
InLatest(nodes) == IF IsMoved THEN nodes \X {<<1, Replica>>} ELSE {}

(* The replay of the membership checks which epochs there are.             *)
EpochsAreDecided == InLatest(Replica) \subseteq entered' /\ entered' \subseteq InLatest(Node)

MCInit ==
    /\ code \in Code /\ views = (IF IsMoved THEN View ELSE {Latest}) /\ entered = InLatest(Replica)
    /\ references = {} /\ committed = {}
    /\ isStored = ~IsPatient     \* only a patient write is acknowledged, so this saves states
    /\ disk = IF IsWritten THEN Copy ELSE {}
    /\ named = IF IsWritten THEN Replica ELSE {}
    /\ corrupt = {} /\ wrong = {} /\ tainted = {} /\ seen = {} /\ verified = {}
    /\ marks = {} /\ pins = {} /\ admits = {} /\ denied = {}
    /\ write = IF IsWritten THEN "acknowledged" ELSE "begun"
    /\ losses = 0

IsDeletion ==
    \E t \in Task, s \in disk, v \in views :
        CollectShard(t, s, v) \/ \E target \in SUBSET Copy : RetireShard(t, s, target, v)

IsLoss == corrupt' \ corrupt # {} \/ (disk \ disk' # {} /\ ~IsDeletion)

Referring == {p[2] : p \in references}

History ==
    /\ losses' = IF IsLoss THEN losses + 1 ELSE losses
    /\ write' = IF write = "acknowledged" /\ named' \cap Replica = {} THEN "replaced" ELSE write
    /\ committed' = Referring' \cap (committed \cup {p[2] : p \in admits'})

(* A collector asks the replicas only healing.parts_grace_s after its      *)
(* mark.  By then, the write is over.                                      *)
GraceOutlastsWrite == IsPatient /\ write = "begun" => denied' = {}

Acknowledge ==
    /\ IsPatient /\ write = "begun" /\ named \cap Referring \cap Replica # {}
    /\ write' = "acknowledged"
    /\ UNCHANGED <<vars, committed, losses>>

MCNext == (Next /\ EpochsAreDecided /\ History /\ GraceOutlastsWrite) \/ Acknowledge

MCSpec == MCInit /\ [][MCNext]_<<vars, write, committed, losses>>

IsSmall ==
    /\ losses <= LossesMax
    /\ Referring \subseteq Committing
    /\ Cardinality(seen) + Cardinality(verified) + Cardinality(denied)
           + Cardinality(marks) + Cardinality(pins) <= EntriesMax

(* This bound leaves room for more copies and tasks.                       *)
OnlyReplicasTakePart == named \cup {p[2] : p \in pins} \cup {p[2] : p \in denied} \subseteq Replica

-----------------------------------------------------------------------------
(* An acknowledged stripe survives one loss.                               *)
AcknowledgedIsDecodable ==
    write = "acknowledged" /\ losses <= Min(M, 1) => Survives(code, Good, Min(M, 1) - losses)

(* No replica names what cannot be read.  This needs no assumption.        *)
NamedIsDecodable ==
    (named \cup committed) \cap Replica # {} /\ losses = 0 => Decodable(code, IndexesOf(Good))
=============================================================================
