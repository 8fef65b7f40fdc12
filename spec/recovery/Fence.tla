-------------------------------- MODULE Fence -------------------------------
(***************************************************************************)
(* How a recovery takes an exclusive origin from a site that may be dead,  *)
(* paused or still running (impl/origin/remote/bucket/fence.py), and then  *)
(* opens (impl/services/recovery/takeover.py).                             *)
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
(* are arguments of its actions. FenceMC takes all steps of Next, and      *)
(* states what the promises assume of the origin and of clocks. fence.toml *)
(* replays traces.                                                         *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS Cluster,
          Process,  \* records [cluster, id, disk, may_claim]; the disk is "" if the process never inspects
          Site,     \* records [id, lineage, epoch]
          Duration  \* the lengths of leases

VARIABLES identity,   \* the site of each cluster that has chosen one
          local,      \* the memory of each process, unless it is still New
          remembered, \* the disks that record a refusal
          holders,    \* the sites that have ever been granted a lease
          progress    \* pairs of a cluster and a stage of its recovery that one of its nodes has reached

vars == <<identity, local, remembered, holders, progress>>

NoSite == [id |-> "", lineage |-> "", epoch |-> 0]
Missing == [owner |-> NoSite, state |-> "missing", lease_ms |-> 0]
Content == [owner : Site, state : {"taking", "held", "released"}, lease_ms : Duration]
New == [found |-> Missing,        \* the result of the last ReadFence
        hasWaited |-> FALSE,      \* whether found.lease_ms have passed since its response
        lease_ms |-> 0,           \* the length of the current lease, or 0 if there is none
        unrecorded |-> "none",    \* or "read" or "inspection" while its refusal is being recorded, or "failed"
        verdict |-> "unchecked"]  \* or "unreachable", "allowed" or "refused"

SiteOf(p) == IF p.cluster \in DOMAIN identity THEN identity[p.cluster] ELSE NoSite
Of(p) == IF p \in DOMAIN local THEN local[p] ELSE New
Become(p, new) == local' = (p :> new) @@ local
HasLease(p) == Of(p).lease_ms > 0

Replaces(s, t) == s.lineage = t.lineage /\ s.epoch > t.epoch
Grants(f, p) == f.owner = SiteOf(p) /\ f.state = "held"

(* The site of p has the fence f, or can get it. *)
Allows(f, p) ==
    CASE f.state = "missing" -> TRUE
      [] f.state = "released" -> p.may_claim /\ ~Replaces(f.owner, SiteOf(p))
      [] OTHER -> f.owner = SiteOf(p) \/ Replaces(SiteOf(p), f.owner)

Init ==
    /\ identity = [c \in {} |-> NoSite] /\ local = [p \in {} |-> New]
    /\ remembered = {} /\ holders = {} /\ progress = {}

(* A cluster chooses its site once, so that no process can pass for the owner that it finds. *)
Identify(c, s) ==
    /\ c \notin DOMAIN identity
    /\ identity' = (c :> s) @@ identity
    /\ UNCHANGED <<local, remembered, holders, progress>>

(* A process records a refusal before it repeats the step that was refused. Renewals and    *)
(* inspections run concurrently, so neither waits for the other, and a release for neither. *)
IsRecording(p, step) == Of(p).unrecorded = step
Unrecorded(p, f, step) ==
    IF Allows(f, p) \/ p.disk = "" \/ Of(p).unrecorded \in {"read", "inspection"} THEN Of(p).unrecorded ELSE step

(* The origin answers a renewal with f. A lease counts from before the request. *)
ReadFence(p, f) ==
    /\ IsRecording(p, "read") => Grants(f, p)
    /\ Become(p, [Of(p) EXCEPT
           !.found = f, !.hasWaited = FALSE, !.unrecorded = Unrecorded(p, f, "read"),
           !.lease_ms = IF Grants(f, p) THEN f.lease_ms ELSE @,
           !.verdict = IF Grants(f, p) THEN "allowed" ELSE IF Allows(f, p) THEN @ ELSE "refused"])
    /\ holders' = IF Grants(f, p) THEN holders \cup {f.owner} ELSE holders
    /\ remembered' = IF Grants(f, p) THEN remembered \ {p.disk} ELSE remembered
    /\ UNCHANGED <<identity, progress>>

(* The two steps of time: a lease ends, and a recovery's wait ends. *)
Expire(p) == Become(p, [Of(p) EXCEPT !.lease_ms = 0]) /\ UNCHANGED <<identity, remembered, holders, progress>>
IsTaking(p) == Of(p).found.owner = SiteOf(p) /\ Of(p).found.state = "taking"
Wait(p) ==
    /\ IsTaking(p)
    /\ Become(p, [Of(p) EXCEPT !.hasWaited = TRUE])
    /\ UNCHANGED <<identity, remembered, holders, progress>>

(* A fence that is being taken keeps the length of the former owner's leases. Nobody waits *)
(* for a released fence, so a process gives up its lease before it releases the fence.     *)
MayWrite(p, old, new) ==
    IF old.state \in {"missing", "released"} THEN new.state = "held"
    ELSE IF old.owner # new.owner THEN new.state = "taking" /\ new.lease_ms = old.lease_ms
    ELSE IF old.state = "taking" THEN new.state = "held" /\ Of(p).hasWaited
    ELSE new.state = "released" /\ ~HasLease(p)

(* The request has the condition that the fence is still as it was found. *)
WriteFence(p, new) ==
    /\ new.owner = SiteOf(p)
    /\ Allows(Of(p).found, p)
    /\ MayWrite(p, Of(p).found, new)
    /\ UNCHANGED vars

SendWrite(p) == HasLease(p) /\ UNCHANGED vars
AcknowledgeWrite(p) == HasLease(p) /\ UNCHANGED vars

-----------------------------------------------------------------------------
InspectFence(p, f) ==
    /\ ~IsRecording(p, "inspection")
    /\ Become(p, [Of(p) EXCEPT !.verdict = IF Allows(f, p) THEN "allowed" ELSE "refused",
                               !.unrecorded = Unrecorded(p, f, "inspection")])
    /\ remembered' = IF Allows(f, p) THEN remembered \ {p.disk} ELSE remembered
    /\ UNCHANGED <<identity, holders, progress>>

MissFence(p) ==
    /\ Become(p, [Of(p) EXCEPT !.verdict = IF @ = "unchecked" /\ p.disk \notin remembered THEN "unreachable" ELSE @])
    /\ UNCHANGED <<identity, remembered, holders, progress>>

(* A later read may have withdrawn the refusal while it was being written. *)
RememberRefusal(p) ==
    /\ remembered' = IF Of(p).verdict = "refused" THEN remembered \cup {p.disk} ELSE remembered
    /\ Become(p, [Of(p) EXCEPT !.unrecorded = "none"])
    /\ UNCHANGED <<identity, holders, progress>>

(* The write to the disk has failed. The process tries again at the next refusal. *)
FailToRemember(p) ==
    /\ Become(p, [Of(p) EXCEPT !.unrecorded = IF @ = "none" THEN @ ELSE "failed"])
    /\ UNCHANGED <<identity, remembered, holders, progress>>

MayAdmit(p) == Of(p).verdict \in {"allowed", "unreachable"}
AdmitWrite(p) == MayAdmit(p) /\ UNCHANGED vars

-----------------------------------------------------------------------------
(* The stages of the recovery of cluster c. Any of its nodes may take each step, and repeat it. *)
HasReached(c, stage) == <<c, stage>> \in progress
Reach(c, stage) == progress' = progress \cup {<<c, stage>>} /\ UNCHANGED <<identity, local, remembered, holders>>

ReadCheckpoint(p) == HasLease(p) /\ Reach(p.cluster, "read")
RestoreSite(c) == HasReached(c, "read") /\ Reach(c, "restored")
OpenSite(c) == HasReached(c, "restored") /\ Reach(c, "open")
ServeSite(c) == HasReached(c, "open") /\ UNCHANGED vars

Next ==
    \/ \E c \in Cluster, s \in Site : Identify(c, s)
    \/ \E p \in Process, f \in Content \cup {Missing} : ReadFence(p, f) \/ InspectFence(p, f)
    \/ \E p \in Process, f \in Content : WriteFence(p, f)
    \/ \E p \in Process : Expire(p) \/ Wait(p) \/ SendWrite(p) \/ AcknowledgeWrite(p)
    \/ \E p \in Process : MissFence(p) \/ RememberRefusal(p) \/ FailToRemember(p) \/ AdmitWrite(p) \/ ReadCheckpoint(p)
    \/ \E c \in Cluster : RestoreSite(c) \/ OpenSite(c) \/ ServeSite(c)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* At most one cluster may send writes. *)
OneWriter == Cardinality({p.cluster : p \in {q \in DOMAIN local : ENABLED SendWrite(q)}}) <= 1

(* Once a recovery has begun to read the origin, no earlier site acknowledges a write. *)
NoAcknowledgedWriteIsLost ==
    \A c \in DOMAIN identity : HasReached(c, "read") =>
        \A p \in DOMAIN local : Replaces(identity[c], SiteOf(p)) => ~ENABLED AcknowledgeWrite(p)

(* No recovered site serves without its access rules. *)
ClosedUntilRestored == \A c \in DOMAIN identity : (ENABLED ServeSite(c)) => HasReached(c, "restored")

(* Only one site gets the origin with each epoch, so no version id is given twice. *)
EpochsAreUnique == \A s, t \in holders : s.lineage = t.lineage /\ s.epoch = t.epoch => s = t
=============================================================================
