------------------------------ MODULE RestoreMC -----------------------------
(***************************************************************************)
(* The stages of one recovery in Fence, with a register that holds an      *)
(* access rule from the checkpoint. A slow node may still restore after    *)
(* another has opened the site, and after a client has revoked the rule.   *)
(***************************************************************************)
EXTENDS Fence

VARIABLE rule

MCInit ==
    /\ identity = [c \in Cluster |-> NoSite] /\ local = [p \in {} |-> New] /\ remembered = {} /\ holders = {}
    /\ progress = Cluster \X {"read"}
    /\ rule = "unwritten"

MCNext ==
    \E c \in Cluster :
        \/ RestoreSite(c) /\ rule' = IF rule = "unwritten" THEN "present" ELSE rule
        \/ OpenSite(c) /\ UNCHANGED rule
        \/ ServeSite(c) /\ rule' = "revoked"

MCSpec == MCInit /\ [][MCNext]_<<vars, rule>>

RevokedStaysRevoked == [][rule = "revoked" => rule' = "revoked"]_rule

THEOREM ARepeatedRestoreUndoesNothing == MCSpec => RevokedStaysRevoked
=============================================================================
