------------------------------ MODULE StripingMC ------------------------------
(***************************************************************************)
(* The tasks of Striping.tla in the order in which the code takes their    *)
(* steps, and what is promised.  There is one writer, one task for each    *)
(* replica, and a few that repair and delete.  Any of them may give up at  *)
(* any step, as it does when its node crashes.                             *)
(*                                                                         *)
(* These are only some steps of Next, which allows larger codes than in    *)
(* StripingAnyMC.                                                          *)
(***************************************************************************)
EXTENDS Striping

CONSTANTS
    K, Local, M,    \* the code
    Nodes,          \* holders are 0..Nodes-1; the writer sends shard i to node i
    Replica,
    Collector, Repairer, Retirer,   \* tasks
    Moved,          \* the shard that repairs store on any node, as a set; empty if there are none
    IsWritten,      \* start with the stripe acknowledged, and whole
    IsPatient,      \* healing.parts_grace_s is longer than a write takes
    LossesMax

VARIABLES
    writer,     \* "idle", "storing", "proposed", "acknowledged"
    admitted,   \* [Replica -> the copies that it counted for its head]
    rebuilt,    \* [Repairer -> the shards that it has computed]
    collected,  \* the copies that were deleted as garbage, and not stored since
    faults,     \* how many disks were lost, and shards have rotted
    losses,     \* how many of those since the stripe was last whole
    spare       \* how many losses the stripe was promised to survive

ghosts == <<collected, faults, losses, spare>>
own == <<writer, admitted, rebuilt, ghosts>>

Holder == 0..(Nodes - 1)
MCNode == Holder \cup Replica
MCTask == {"writer"} \cup Replica \cup Collector \cup Repairer \cup Retirer
MCCode == {[k |-> K, local |-> Local, m |-> M]}
MCCopy == Holder \X (0..(K + Local + M - 1))
OnlyView == [epoch |-> 0, replicas |-> Replica, active |-> Nodes]
MCView == {OnlyView}

Home == {<<i, i>> : i \in 0..(K + Local + M - 1)}

MCInit ==
    /\ code \in Code /\ views = View /\ entered = {}
    /\ references = {} /\ isStored = IsWritten
    /\ disk = IF IsWritten THEN Home ELSE {}
    /\ named = IF IsWritten THEN Replica ELSE {}
    /\ corrupt = {} /\ wrong = {} /\ tainted = {} /\ seen = {} /\ verified = {}
    /\ marks = {} /\ pins = {} /\ admits = {} /\ denied = {}
    /\ writer = IF IsWritten THEN "acknowledged" ELSE "idle"
    /\ spare = IF IsWritten THEN Tolerance(code) ELSE 0
    /\ admitted = [r \in Replica |-> {}]
    /\ rebuilt = [t \in Repairer |-> {}]
    /\ collected = {}
    /\ faults = 0
    /\ losses = 0

Write ==
    \/ /\ writer \in {"idle", "storing"}
       /\ \E s \in Home \ Of("writer", seen) : StoreShard("writer", s) /\ collected' = collected \ {s}
       /\ writer' = "storing"
       /\ UNCHANGED <<admitted, rebuilt, faults, losses, spare>>
    \/ /\ writer = "storing"
       /\ StoreStripe("writer", Of("writer", seen))
       /\ writer' = "proposed"
       /\ UNCHANGED <<admitted, rebuilt, ghosts>>
    \/ /\ writer = "proposed"
       /\ 2 * Cardinality(named) > Cardinality(Replica)
       /\ writer' = "acknowledged"
       /\ spare' = Min(Tolerance(code), 1)
       /\ UNCHANGED <<vars, admitted, rebuilt, collected, faults, losses>>

(* The proposal may arrive at any time, and again.  So the coordinator's   *)
(* crash is any behaviour in which it takes no further step.               *)
Accept(r) ==
    \/ /\ writer \in {"proposed", "acknowledged"} /\ r \notin named /\ <<r, r>> \notin pins
       /\ PinStripe(r, r) /\ UNCHANGED own
    \/ /\ <<r, r>> \in pins /\ admitted[r] = {} /\ r \notin named
       /\ \/ \E s \in disk \ Of(r, seen) : FindShards(r, {s}) /\ UNCHANGED own
          \/ /\ AdmitStripe(r, r, Of(r, seen))
             /\ admitted' = [admitted EXCEPT ![r] = Of(r, seen)]
             /\ UNCHANGED <<writer, rebuilt, ghosts>>
    \/ NameStripe(r, r) /\ UNCHANGED own
    \/ /\ <<r, r>> \in pins
       /\ UnpinStripe({r}, r) \/ Crash(r)
       /\ admitted' = IF r \in named THEN admitted ELSE [admitted EXCEPT ![r] = {}]
       /\ UNCHANGED <<writer, rebuilt, ghosts>>

(* A replica drops its head only once a later one is chosen.               *)
Overwrite(r) ==
    /\ r \in named /\ <<r, r>> \notin pins /\ ~IsWritten
    /\ writer = "acknowledged" \/ ~IsPatient
    /\ Unname(r)
    /\ admitted' = [admitted EXCEPT ![r] = {}]
    /\ spare' = 0
    /\ UNCHANGED <<writer, rebuilt, collected, faults, losses>>

Collect(t) ==
    \/ /\ IsPatient => writer = "acknowledged"
       /\ \E s \in disk : MarkShard(t, s) /\ UNCHANGED own
    \/ /\ Of(t, marks) # {}
       /\ \E r \in Replica : DenyStripe(t, r) /\ UNCHANGED own
    \/ /\ \E s \in disk : CollectShard(t, s, OnlyView) /\ collected' = collected \cup {s}
       /\ UNCHANGED <<writer, admitted, rebuilt, faults, losses, spare>>

Repair(t) ==
    \/ /\ rebuilt[t] = {}
       /\ \E i \in Moved, sources \in SUBSET disk :
              /\ RebuildShards(t, sources, {i})
              /\ rebuilt' = [rebuilt EXCEPT ![t] = {i}]
       /\ UNCHANGED <<writer, admitted, ghosts>>
    \/ /\ Of(t, seen) = {}
       /\ \E i \in rebuilt[t], n \in Holder : StoreShard(t, <<n, i>>) /\ collected' = collected \ {<<n, i>>}
       /\ UNCHANGED <<writer, admitted, rebuilt, faults, losses, spare>>

Retire(t) ==
    /\ \/ \E s \in disk : s[2] \in Moved /\ Of(t, marks) = {} /\ MarkShard(t, s)
       \/ Of(t, marks) # {} /\ \E s \in disk : VerifyShards(t, {s})
       \/ \E s \in Of(t, marks), n \in Holder :
              RetireShard(t, s, {h \in Home : h[2] # s[2]} \cup {<<n, s[2]>>}, OnlyView)
    /\ UNCHANGED own

Lose ==
    /\ faults < LossesMax
    /\ \E s \in disk : LoseDisk(s[1]) \/ Corrupt(s)
    /\ faults' = faults + 1
    /\ losses' = losses + 1
    /\ UNCHANGED <<writer, admitted, rebuilt, collected, spare>>

(* Once the stripe is whole, it bears as much as its code does, again.     *)
(* Losses still count while a deletion is under way, as that may rest on   *)
(* a copy that has been lost since.                                        *)
BeWhole ==
    /\ writer = "acknowledged" /\ spare > 0 /\ Home \subseteq Good
    /\ spare' = Tolerance(code)
    /\ losses' = IF marks = {} THEN 0 ELSE losses
    /\ UNCHANGED <<vars, writer, admitted, rebuilt, collected, faults>>

MCNext ==
    \/ Write \/ Lose \/ BeWhole
    \/ \E n \in Holder : Crash(n) /\ UNCHANGED own
    \/ /\ \E s \in collected : Reappear({s}) /\ collected' = collected \ {s}
       /\ UNCHANGED <<writer, admitted, rebuilt, faults, losses, spare>>
    \/ \E r \in Replica : Accept(r) \/ Overwrite(r)
    \/ \E t \in Collector : Collect(t)
    \/ \E t \in Repairer : Repair(t)
    \/ \E t \in Retirer : Retire(t)

MCSpec == MCInit /\ [][MCNext]_<<vars, own>>

-----------------------------------------------------------------------------
(* An acknowledged stripe survives one loss, and as many as its code bears *)
(* once it has been whole.  No move or repair takes any of that away.      *)
AcknowledgedIsDecodable == spare > 0 /\ losses <= spare => Survives(code, Good, spare - losses)

(* However late a proposal arrives, no replica names what cannot be read.  *)
NamedIsDecodable == named # {} /\ losses = 0 => Decodable(code, IndexesOf(Good))

NothingNamedIsCollected == \A r \in named : admitted[r] \cap collected = {}
=============================================================================
