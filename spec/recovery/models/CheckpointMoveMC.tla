-------------------------- MODULE CheckpointMoveMC --------------------------
(***************************************************************************)
(* The checkpoint follows a write-through bucket from origin to origin.    *)
(* Generation g of the bucket's settings names the origin g. The site may  *)
(* be lost in any state, and recovered from any origin with a checkpoint.  *)
(***************************************************************************)
EXTENDS Checkpoint

CONSTANT Origins

VARIABLES home,      \* the current origin
          stored,    \* by origin: the generation in its checkpoint, or 0 for a pointer or nothing
          outdated,  \* the former origins that the cluster's record lists
          needed     \* the generation that the acknowledged writes need

MCInit == Init /\ home = 1 /\ stored = [o \in 1..Origins |-> 0] /\ outdated = {} /\ needed = 0

Move == home < Origins /\ home' = home + 1 /\ outdated' = outdated \cup {home} /\ UNCHANGED <<vars, stored, needed>>
Save == stored' = [stored EXCEPT ![home] = home] /\ UNCHANGED <<vars, home, outdated, needed>>
Point(o) == stored[home] > 0 /\ stored' = [stored EXCEPT ![o] = 0] /\ UNCHANGED <<vars, home, outdated, needed>>
Forget(o) == stored[o] = 0 /\ outdated' = outdated \ {o} /\ UNCHANGED <<vars, home, stored, needed>>

(* The guard of RelyOnSettings holds for each checkpoint that the record lists. *)
Acknowledge ==
    /\ \A o \in outdated \cup {home} : Covers({<<"bucket", stored[o]>>}, "bucket", home)
    /\ needed' = home
    /\ UNCHANGED <<vars, home, stored, outdated>>

MCNext == Move \/ Save \/ Acknowledge \/ \E o \in outdated : Point(o) \/ Forget(o)
MCSpec == MCInit /\ [][MCNext]_<<vars, home, stored, outdated, needed>>

NoCheckpointLacksAWrite == \A o \in 1..Origins : stored[o] = 0 \/ needed <= stored[o]

THEOREM AnyAcceptedCheckpointIsEnough == MCSpec => []NoCheckpointLacksAWrite
=============================================================================
