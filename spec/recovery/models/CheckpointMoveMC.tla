-------------------------- MODULE CheckpointMoveMC --------------------------
(***************************************************************************)
(* The checkpoint is begun anew, or moves between origins. The series g    *)
(* has generation g of a bucket's settings. The site may be lost in any    *)
(* state, and recovered from any origin with a checkpoint.                 *)
(*                                                                         *)
(* Nodes take the steps of Next that concern whole series, in any order.   *)
(* The saving of a series is one step here, and is left to CheckpointMC.   *)
(***************************************************************************)
EXTENDS Checkpoint

VARIABLES begun,  \* the series that have ever been published
          stored  \* the series whose manifests are at their origins

SettingsIn(s) == [series |-> s, name |-> "settings", number |-> 1, content |-> "", digest |-> ""]
ManifestOf(s) == [series |-> s, sequence |-> s.id, sections |-> {SettingsIn(s)}, etag |-> ""]
Elsewhere(origin) == {s \in stored : s.origin # origin}

MCInit == Init /\ begun = {} /\ stored = {}

Publish(s) ==
    /\ s.id = Cardinality(begun) + 1
    /\ begun' = begun \cup {s} /\ stored' = Elsewhere(s.origin) \cup {s}
    /\ UNCHANGED vars

OperatorDeletesAbandoned(origin) == AbandonOrigin(origin) /\ stored' = Elsewhere(origin)

MCNext ==
    \/ \E s \in Series : Publish(s)
    \/ /\ \E n \in Node, o \in Origin : (VacateOrigin(n, o) /\ stored' = Elsewhere(o)) \/ OperatorDeletesAbandoned(o)
       /\ UNCHANGED begun
    \/ /\ \/ \E n \in Node, s \in stored : ReadManifest(n, ManifestOf(s), FALSE)
          \/ \E n \in Node, s \in begun : ListSeries(n, s) \/ LeaveOrigin(s.origin)
          \/ \E s \in begun : NoteSettings(SettingsIn(s), Register \X {s.id})
       /\ UNCHANGED <<begun, stored>>

MCSpec == MCInit /\ [][MCNext]_<<vars, begun, stored>>

NoCheckpointLacksAWrite ==
    \A s \in begun, register \in Register, generation \in Number :
        (ENABLED RelyOnSettings(s, register, generation)) => \A t \in stored \cap NotedSeries : generation <= t.id

NoStoredSeriesIsDeleted == \A s \in stored : ~ENABLED DeleteSeries(s)

THEOREM AnyAcceptedCheckpointIsEnough == MCSpec => [](NoCheckpointLacksAWrite /\ NoStoredSeriesIsDeleted)
=============================================================================
