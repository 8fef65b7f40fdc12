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
    \/ \E t, n : Reassign(t, n)
    \/ \E c, t : Route(c, t)
    \/ \E r : Begin(r)
    \/ \E r, t : Read(r, t)
    \/ \E r, t, response, horizon : Hit(r, t, response, horizon)
    \/ \E r, t, response : ServeStale(r, t, response)
    \/ \E r, t, x, horizon : Join(r, t, x, horizon)
    \/ \E r, t, x, now : Note(r, t, x, now)
    \/ \E x, response, isDurable : Ask(x, response, isDurable)
    \/ \E x, etag, isDurable : Observe(x, etag, isDurable)
    \/ \E u, x, t, installs : Publish(u, x, t, installs)
    \/ \E u, x, n : Invalidate(u, x, n)
    \/ \E u, isSynced : Store(u, isSynced)
    \/ \E n, floor : Drop(n, floor)
    \/ \E n : Restart(n)

CacheSpec == Init /\ [][CacheNext]_vars
=============================================================================
