---------------------------- MODULE RecoverySteps ---------------------------
(***************************************************************************)
(* The behaviours of Recovery, without bounds: any action may be taken     *)
(* with any arguments that its guards allow.  A trace that recovery.toml   *)
(* accepts is a behaviour of RecoverySpec.                                 *)
(*                                                                         *)
(* TLC cannot enumerate these steps.  Next of Recovery and ResumedMC take  *)
(* the same actions with a few arguments, which come from a model of the   *)
(* environment.  The promises are checked there.                           *)
(***************************************************************************)
EXTENDS Recovery

RecoveryNext ==
    \/ \E t, p : Update(t, p)
    \/ \E t : Commit(t) \/ Undo(t) \/ Abort(t)
    \/ \E p : Flush(p)
    \/ Force \/ Checkpoint \/ Crash \/ Analyse \/ Redo \/ Resume

RecoverySpec == Init /\ [][RecoveryNext]_vars
=============================================================================
