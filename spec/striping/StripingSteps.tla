---------------------------- MODULE StripingSteps ---------------------------
(***************************************************************************)
(* The behaviours of Striping, without bounds: any action may be taken     *)
(* with any arguments that its guards allow.  A trace that manifest.toml   *)
(* accepts is a behaviour of StripingSpec.                                 *)
(*                                                                         *)
(* TLC cannot enumerate these steps.  StripingMC takes the same actions    *)
(* with a few arguments, which come from a model of the environment.  The  *)
(* promises are checked there.                                             *)
(***************************************************************************)
EXTENDS Striping

StripingNext ==
    \/ \E t, s : StoreShard(t, s) \/ MarkShard(t, s)
    \/ \E t, S : FindShards(t, S) \/ VerifyShards(t, S)
    \/ \E t, c, counted : StoreStripe(t, c, counted)
    \/ \E t, r : PinStripe(t, r) \/ NameStripe(t, r) \/ DenyStripe(t, r)
    \/ \E t, r, c, counted : AdmitStripe(t, r, c, counted)
    \/ \E T, r : UnpinStripe(T, r)
    \/ \E r : Unname(r)
    \/ \E t, c, sources, wanted : RebuildShards(t, c, sources, wanted)
    \/ \E t, s, replicas : CollectShard(t, s, replicas)
    \/ \E t, s, c, target, nodes : RetireShard(t, s, c, target, nodes)
    \/ \E n : Crash(n) \/ LoseDisk(n)
    \/ \E s : Corrupt(s)
    \/ \E S : Reappear(S)

StripingSpec == Init /\ [][StripingNext]_vars
=============================================================================
