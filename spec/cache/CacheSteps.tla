----------------------------- MODULE CacheSteps -----------------------------
(***************************************************************************)
(* The behaviours of Cache, without bounds: any action may be taken with   *)
(* any arguments that its guards allow.  A trace that manifest.toml        *)
(* accepts is a behaviour of CacheSpec.                                    *)
(*                                                                         *)
(* TLC cannot enumerate these steps.  CacheMC takes the same actions with  *)
(* a few arguments, which come from a model of the environment.  The       *)
(* promises are checked there.                                             *)
(***************************************************************************)
EXTENDS Cache

CacheNext ==
    \/ \E t, nodes : Reassign(t, nodes)
    \/ \E r : Begin(r)
    \/ \E r, t : Route(r, t)
    \/ \E r, n, t, state, horizon : Read(r, n, t, state, horizon)
    \/ \E x, n, t, now : Note(x, n, t, now)
    \/ \E x, response : Ask(x, response)
    \/ \E x, n, installs : Publish(x, n, installs)
    \/ \E x, n, isSynced : Store(x, n, isSynced)
    \/ \E n, floor : Drop(n, floor)
    \/ \E n : Restart(n)

CacheSpec == Init /\ [][CacheNext]_vars
=============================================================================
