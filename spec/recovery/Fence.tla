------------------------------- MODULE Fence -------------------------------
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
(* No lease can stop a request that was sent. It may arrive after the      *)
(* recovery, but is then never acknowledged. Tiering.tla shows that its    *)
(* condition keeps it from replacing newer bytes.                          *)
(*                                                                         *)
(* Time is modelled by order alone: a wait outlasts each lease whose       *)
(* request began before it. Each site makes one write, named as the site.  *)
(***************************************************************************)
EXTENDS Naturals

CONSTANTS Site,
          First,    \* the site that is lost
          Epoch(_)  \* from a site's configuration; recoveries that begin together have the same

VARIABLES fence,    \* at the origin
          found,    \* the fence as a recovery has read it
          phase,    \* of each site
          lease,    \* of each site
          awaited,  \* the sites whose leases a recovery's wait has yet to outlast
          write,    \* the progress of each site's write
          restored, \* the writes that a recovery has found at the origin
          rule      \* a register of each site with an access rule from the checkpoint

vars == <<fence, found, phase, lease, awaited, write, restored, rule>>

HeldBy(s) == [owner |-> s, state |-> "held"]
TakenBy(s) == [owner |-> s, state |-> "taking"]
HasRead(s) == phase[s] \in {"restoring", "open"}

Init ==
    /\ fence = HeldBy(First)
    /\ found = [s \in Site |-> fence]
    /\ phase = [s \in Site |-> IF s = First THEN "open" ELSE "new"]
    /\ lease = [s \in Site |-> "none"]
    /\ awaited = [s \in Site |-> {}]
    /\ write = [s \in Site |-> "none"]
    /\ restored = [s \in Site |-> {}]
    /\ rule = [s \in Site |-> IF s = First THEN "present" ELSE "unwritten"]

(* The origin answers a read of the fence. The lease counts from before the request. *)
Grant(s) ==
    /\ lease[s] = "none"
    /\ fence = HeldBy(s)
    /\ lease' = [lease EXCEPT ![s] = "granted"]
    /\ UNCHANGED <<fence, found, phase, awaited, write, restored, rule>>

Hold(s) ==
    /\ lease[s] \in {"granted", "late"}
    /\ lease' = [lease EXCEPT ![s] = IF @ = "late" THEN "none" ELSE "held"]
    /\ UNCHANGED <<fence, found, phase, awaited, write, restored, rule>>

Expire(s) ==
    /\ lease[s] \in {"granted", "held"}
    /\ lease' = [lease EXCEPT ![s] = IF @ = "granted" THEN "late" ELSE "none"]
    /\ awaited' = [t \in Site |-> awaited[t] \ {s}]
    /\ UNCHANGED <<fence, found, phase, write, restored, rule>>

Advance(s, from, to) ==
    /\ write[s] = from
    /\ write' = [write EXCEPT ![s] = to]
    /\ UNCHANGED <<fence, found, phase, lease, awaited, restored, rule>>

Send(s) == phase[s] = "open" /\ lease[s] = "held" /\ Advance(s, "none", "sent")
Arrive(s) == Advance(s, "sent", "stored")
Acknowledge(s) == lease[s] = "held" /\ Advance(s, "stored", "acknowledged")

(* A recovery begins, or begins again after a crash, which ends its wait. *)
Inspect(s) ==
    /\ ~HasRead(s)
    /\ found' = [found EXCEPT ![s] = fence]
    /\ phase' = [phase EXCEPT ![s] = "new"]
    /\ awaited' = [awaited EXCEPT ![s] = {}]
    /\ UNCHANGED <<fence, lease, write, restored, rule>>

Replace(s, new) ==
    /\ fence = found[s]
    /\ fence' = new
    /\ UNCHANGED <<found, phase, lease, awaited, write, restored, rule>>

Take(s) == Epoch(found[s].owner) < Epoch(s) /\ Replace(s, TakenBy(s))

Wait(s) ==
    /\ phase[s] = "new"
    /\ found[s] = TakenBy(s)
    /\ phase' = [phase EXCEPT ![s] = "waiting"]
    /\ awaited' = [awaited EXCEPT ![s] = {t \in Site : lease[t] \in {"granted", "held"}}]
    /\ UNCHANGED <<fence, found, lease, write, restored, rule>>

Finish(s) == phase[s] = "waiting" /\ awaited[s] = {} /\ Replace(s, HeldBy(s))

Read(s) ==
    /\ ~HasRead(s) /\ lease[s] = "held"
    /\ restored' = [restored EXCEPT ![s] = {t \in Site : write[t] \in {"stored", "acknowledged"}}]
    /\ phase' = [phase EXCEPT ![s] = "restoring"]
    /\ found' = [found EXCEPT ![s] = HeldBy(s)]
    /\ UNCHANGED <<fence, lease, awaited, write, rule>>

SetRule(s, new) ==
    /\ rule' = [rule EXCEPT ![s] = new]
    /\ UNCHANGED <<fence, found, phase, lease, awaited, write, restored>>

(* Any node restores, and a slow one may still do so after another has opened the site. *)
Restore(s) == HasRead(s) /\ rule[s] = "unwritten" /\ SetRule(s, "present")
Revoke(s) == phase[s] = "open" /\ s # First /\ SetRule(s, "revoked")

Open(s) ==
    /\ phase[s] = "restoring" /\ rule[s] = "present"
    /\ phase' = [phase EXCEPT ![s] = "open"]
    /\ UNCHANGED <<fence, found, lease, awaited, write, restored, rule>>

Next ==
    \E s \in Site :
        \/ Grant(s) \/ Hold(s) \/ Expire(s)
        \/ Send(s) \/ Arrive(s) \/ Acknowledge(s) \/ Revoke(s)
        \/ Inspect(s) \/ Take(s) \/ Wait(s) \/ Finish(s) \/ Read(s) \/ Restore(s) \/ Open(s)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* At most one site may send writes. *)
OneWriter == \A s, t \in Site : lease[s] = "held" /\ lease[t] = "held" => s = t

(* A recovery finds every write that an earlier site has acknowledged, or ever will. *)
NoAcknowledgedWriteIsLost ==
    \A s, t \in Site : HasRead(s) /\ Epoch(t) < Epoch(s) /\ write[t] = "acknowledged" => t \in restored[s]

(* Only one site opens with each epoch, so no version id is given twice. *)
EpochsAreUnique == \A s, t \in Site : HasRead(s) /\ HasRead(t) /\ Epoch(s) = Epoch(t) => s = t

(* No site serves without its access rules. *)
ClosedUntilRestored == \A s \in Site : phase[s] = "open" => rule[s] # "unwritten"

(* A repeated restore undoes nothing that clients have done since. *)
RevokedStaysRevoked == [][\A s \in Site : rule[s] = "revoked" => rule'[s] = "revoked"]_vars

THEOREM OneSiteWritesToAnOrigin == Spec => [](OneWriter /\ NoAcknowledgedWriteIsLost /\ EpochsAreUnique)
THEOREM ASiteOpensWithItsRules == Spec => []ClosedUntilRestored /\ RevokedStaysRevoked
=============================================================================
