-------------------------------- MODULE Fence -------------------------------
(***************************************************************************)
(* How a recovery takes an exclusive origin from a site that may be dead,  *)
(* paused or still running (impl/origin/bucket/fence.py), and then opens   *)
(* (impl/services/recovery/takeover.py).                                   *)
(*                                                                         *)
(* One object at the origin, the fence, names its owner. A site sends and  *)
(* acknowledges writes only under a lease, which is a recent read of that  *)
(* object. A recovery replaces it conditionally, waits until the leases    *)
(* from before have expired, and only then reads what the origin has.      *)
(*                                                                         *)
(* A write-back is admitted without a lease. Instead, a process inspects   *)
(* the fence before it admits its first write, and remembers a refusal on  *)
(* its disk. If the origin is unreachable and no refusal is remembered,    *)
(* the process admits writes although the fence is unchecked.              *)
(*                                                                         *)
(* This module has the rules that nodes follow, and the origin's responses *)
(* are arguments of its actions. FenceMC adds the origin and time, and     *)
(* checks the promises. fence.toml replays traces.                         *)
(*                                                                         *)
(* A site is a record [id, lineage, epoch], a process is [id, disk,        *)
(* may_claim], and a fence is [owner, state, lease_ms].                    *)
(***************************************************************************)
EXTENDS Naturals, TLC

VARIABLES local,      \* the memory of each process, unless it is still New
          remembered, \* the disks that record a refusal
          holders,    \* the sites that have ever been granted a lease
          progress    \* pairs of a recovery and a stage that one of its nodes has reached

vars == <<local, remembered, holders, progress>>

NoSite == [id |-> "", lineage |-> "", epoch |-> 0]
Missing == [owner |-> NoSite, state |-> "missing", lease_ms |-> 0]
New == [site |-> NoSite,
        found |-> Missing,        \* the result of the last ReadFence
        hasWaited |-> FALSE,      \* whether found.lease_ms have passed since its response
        lease_ms |-> 0,           \* the length of the current lease, or 0 if there is none
        verdict |-> "unchecked"]  \* or "unreachable", "allowed" or "refused"

Of(p) == IF p \in DOMAIN local THEN local[p] ELSE New
Become(p, new) == local' = (p :> new) @@ local
HasLease(p) == Of(p).lease_ms > 0

Replaces(s, t) == s.lineage = t.lineage /\ s.epoch > t.epoch
IsHeldBy(f, s) == f.owner = s /\ f.state = "held"

(* The site s has the fence f, or can get it. *)
Allows(f, p, s) ==
    CASE f.state = "missing" -> TRUE
      [] f.state = "released" -> p.may_claim /\ ~Replaces(f.owner, s)
      [] OTHER -> f.owner = s \/ Replaces(s, f.owner)

Init == local = [p \in {} |-> New] /\ remembered = {} /\ holders = {} /\ progress = {}

(* The origin answers a renewal with f. A lease counts from before the request. *)
ReadFence(p, s, f) ==
    /\ Become(p, [Of(p) EXCEPT
           !.site = s, !.found = f, !.hasWaited = FALSE,
           !.lease_ms = IF IsHeldBy(f, s) THEN f.lease_ms ELSE @,
           !.verdict = IF IsHeldBy(f, s) THEN "allowed" ELSE IF Allows(f, p, s) THEN @ ELSE "refused"])
    /\ holders' = IF IsHeldBy(f, s) THEN holders \cup {s} ELSE holders
    /\ remembered' = IF IsHeldBy(f, s) THEN remembered \ {p.disk} ELSE remembered
    /\ UNCHANGED progress

(* The two steps of time: a lease ends, and a recovery's wait ends. *)
Expire(p) == Become(p, [Of(p) EXCEPT !.lease_ms = 0]) /\ UNCHANGED <<remembered, holders, progress>>
Wait(p) == Become(p, [Of(p) EXCEPT !.hasWaited = TRUE]) /\ UNCHANGED <<remembered, holders, progress>>

(* A fence that is being taken keeps the length of the former owner's leases. *)
MayWrite(p, old, new) ==
    IF old.state \in {"missing", "released"} THEN new.state = "held"
    ELSE IF old.owner # new.owner THEN new.state = "taking" /\ new.lease_ms = old.lease_ms
    ELSE IF old.state = "taking" THEN new.state = "held" /\ Of(p).hasWaited
    ELSE new.state = "released"

(* The request has the condition that the fence is still as it was found. *)
WriteFence(p, new) ==
    /\ new.owner = Of(p).site
    /\ Allows(Of(p).found, p, new.owner)
    /\ MayWrite(p, Of(p).found, new)
    /\ UNCHANGED vars

SendWrite(p) == HasLease(p) /\ UNCHANGED vars
AcknowledgeWrite(p) == HasLease(p) /\ UNCHANGED vars

-----------------------------------------------------------------------------
InspectFence(p, s, f) ==
    /\ Become(p, [Of(p) EXCEPT !.verdict = IF Allows(f, p, s) THEN "allowed" ELSE "refused"])
    /\ remembered' = IF Allows(f, p, s) THEN remembered \ {p.disk} ELSE remembered
    /\ UNCHANGED <<holders, progress>>

MissFence(p) ==
    /\ Become(p, [Of(p) EXCEPT !.verdict = IF @ = "unchecked" /\ p.disk \notin remembered THEN "unreachable" ELSE @])
    /\ UNCHANGED <<remembered, holders, progress>>

(* A later read may have withdrawn the refusal while it was being written. *)
RememberRefusal(p) ==
    /\ remembered' = IF Of(p).verdict = "refused" THEN remembered \cup {p.disk} ELSE remembered
    /\ UNCHANGED <<local, holders, progress>>

AdmitWrite(p) == Of(p).verdict \in {"allowed", "unreachable"} /\ UNCHANGED vars

-----------------------------------------------------------------------------
(* The stages of the recovery r. Any of its nodes may take each step, and may repeat it. *)
HasReached(r, stage) == <<r, stage>> \in progress
Reach(r, stage) == progress' = progress \cup {<<r, stage>>} /\ UNCHANGED <<local, remembered, holders>>

ReadCheckpoint(p, r) == HasLease(p) /\ Reach(r, "read")
RestoreSite(r) == HasReached(r, "read") /\ Reach(r, "restored")
OpenSite(r) == HasReached(r, "restored") /\ Reach(r, "open")
ServeSite(r) == HasReached(r, "open") /\ UNCHANGED vars

Next ==
    \/ \E p, s, f : ReadFence(p, s, f) \/ InspectFence(p, s, f)
    \/ \E p, f : WriteFence(p, f)
    \/ \E p : Expire(p) \/ Wait(p) \/ SendWrite(p) \/ AcknowledgeWrite(p)
    \/ \E p : MissFence(p) \/ RememberRefusal(p) \/ AdmitWrite(p)
    \/ \E p, r : ReadCheckpoint(p, r)
    \/ \E r : RestoreSite(r) \/ OpenSite(r) \/ ServeSite(r)

Spec == Init /\ [][Next]_vars

(* Only one site gets the origin with each epoch, so no version id is given twice. *)
EpochsAreUnique == \A s, t \in holders : s.lineage = t.lineage /\ s.epoch = t.epoch => s = t
=============================================================================
