-------------------------------- MODULE Walk --------------------------------
(***************************************************************************)
(* What the random walks of the services' specs share. The server's code   *)
(* is driven through them (tracegen/amberio/targets/behaviours).   *)
(*                                                                         *)
(* Each step of a walk is an action of its spec, or leaves the spec's      *)
(* variables unchanged. The latter test the guards: the code tries what    *)
(* the spec does not allow, and that must have no effect. Further          *)
(* conjuncts select the order in which the code takes its steps.           *)
(***************************************************************************)
EXTENDS Naturals, TLC

VARIABLE step  \* the name and the arguments of the last step

Do(label, action) == action /\ step' = label

(* Evaluated once for each state of a walk.  The code must show the same. *)
Say(shown) == PrintT(ToString(<<"step", TLCGet("level"), step, shown>>))

(* TLC draws evenly from all successors, and counts duplicates.  Weight must precede the action. *)
Weight(n) == \E copy \in 1..n : TRUE
Every(n) == TLCGet("level") % n = 0

IsFirst(x, set) == x \in set /\ \A y \in set : x <= y
=============================================================================
