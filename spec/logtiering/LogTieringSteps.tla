--------------------------- MODULE LogTieringSteps --------------------------
(***************************************************************************)
(* The behaviours of LogTiering, without bounds: any action may be taken   *)
(* with any arguments that its guards allow.  A trace that manifest.toml   *)
(* accepts is a behaviour of LogTieringSpec.                               *)
(*                                                                         *)
(* TLC cannot enumerate these steps.  LogTieringMC and RequestsMC take the *)
(* same actions with a few arguments, which come from a model of the       *)
(* environment.  The promises are checked there.                           *)
(***************************************************************************)
EXTENDS LogTiering

LogTieringNext ==
    \/ \E k, readAt : AppendEntry(k, readAt)
    \/ \E s : Release(s) \/ Acknowledge(s)
    \/ \E n, t : Elect(n, t)
    \/ \E t, v : Fence(t, v) \/ Hold(t, v)
    \/ \E m : Manifest(m)
    \/ \E r : Seal(r) \/ Upload(r) \/ Drop(r)
    \/ \E t, new : Ship(t, new)
    \/ \E t, r, i, j, floor : Compact(t, r, i, j, floor)
    \/ \E t, term, number : Collect(t, term, number)
    \/ \E n, s : Trim(n, s) \/ Apply(n, s) \/ Purge(n, s) \/ Keep(n, s) \/ Rehydrate(n, s)
    \/ \E n, v : Advance(n, v)
    \/ \E n : Checkpoint(n) \/ LoseDisk(n)
    \/ \E n, applied, purged : Crash(n, applied, purged)
    \/ \E o : Begin(o) \/ GiveUp(o)
    \/ \E o, s : Respond(o, s)

LogTieringSpec == Init /\ [][LogTieringNext]_vars
=============================================================================
