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
    LossesMax,
    EntriesMax      \* bounds the replies, marks and pins that exist at once

VARIABLES
    write,          \* "begun", "stored", "acknowledged" or "replaced"
    losses          \* history: how many disks were lost, and shards were corrupted

MCCode == {[k |-> 1, local |-> 0, m |-> M]}
Home == {<<i, i>> : i \in 0..M}
HomeAndSurplus == Home \cup {<<1, 0>>}

(* Nodes may try to claim that the first epoch has fewer replicas or       *)
(* nodes.                                                                  *)
First == [epoch |-> 0, replicas |-> Replica, active |-> Cardinality(Node)]
MCView == {First, [First EXCEPT !.replicas = {0}, !.active = 1]}

MCInit ==
    /\ code \in Code /\ views = {First} /\ located = Node \X {First}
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

IsStore ==
    \E t \in Task :
        \/ StoreStripe(t, Of(t, seen))
        \/ \E n \in Node : StoreOnDisks(t, n, Disk \X Indexes(code))

History ==
    /\ losses' = IF IsLoss THEN losses + 1 ELSE losses
    /\ write' = CASE IsPatient /\ write = "begun" /\ IsStore          -> "stored"
                  [] write = "acknowledged" /\ named' \cap Replica = {} -> "replaced"
                  [] OTHER                                              -> write

(* A collector asks the replicas only healing.parts_grace_s after its      *)
(* mark.  By then, the write is over.                                      *)
GraceOutlastsWrite == IsPatient /\ write \in {"begun", "stored"} => denied' = {}

Acknowledge ==
    /\ write = "stored" /\ named \cap Replica # {}
    /\ write' = "acknowledged"
    /\ UNCHANGED <<vars, losses>>

MCSpec == MCInit /\ [][(Next /\ History /\ GraceOutlastsWrite) \/ Acknowledge]_<<vars, write, losses>>

IsSmall ==
    /\ losses <= LossesMax
    /\ Cardinality(seen) + Cardinality(verified) + Cardinality(denied)
           + Cardinality(marks) + Cardinality(pins) <= EntriesMax

(* This bound leaves room for more copies and tasks.                       *)
OnlyReplicasTakePart == named \cup {p[2] : p \in pins} \cup {p[2] : p \in denied} \subseteq Replica

-----------------------------------------------------------------------------
(* An acknowledged stripe survives one loss.                               *)
AcknowledgedIsDecodable ==
    write = "acknowledged" /\ losses <= Min(M, 1) => Survives(code, Good, Min(M, 1) - losses)

(* No replica names what cannot be read.  This needs no assumption.        *)
NamedIsDecodable == named \cap Replica # {} /\ losses = 0 => Decodable(code, IndexesOf(Good))
=============================================================================
