----------------------------- MODULE VolumeSteps ----------------------------
(***************************************************************************)
(* The behaviours of Volume, without bounds: any action may be taken with  *)
(* any arguments that its guards allow.  A trace that manifest.toml        *)
(* accepts is a behaviour of VolumeSpec.                                   *)
(*                                                                         *)
(* TLC cannot enumerate these steps.  VolumeMC takes the same actions with *)
(* a few arguments, which come from a model of the environment.  The       *)
(* promises are checked there.                                             *)
(***************************************************************************)
EXTENDS Volume

VolumeNext ==
    \/ \E origin, size : Create(origin, size)
    \/ \E g : Claim(g) \/ Send(g) \/ Land(g) \/ Acknowledge(g)
    \/ \E g, n : Load(g, n) \/ StoreMap(g, n)
    \/ \E g, changes : Write(g, changes)
    \/ \E r, g, S : Begin(r, g, S)
    \/ \E r : BeginRead(r)
    \/ \E r, n, values : Respond(r, n, values)

VolumeSpec == Init /\ [][VolumeNext]_vars
=============================================================================
