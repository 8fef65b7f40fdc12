------------------------------ MODULE Retention ------------------------------
(***************************************************************************)
(* Object lock and lifecycle expiration, for one version of one path.  The *)
(* path is a linearizable register (LinearRegister), so each change of its *)
(* head is one step here.                                                  *)
(*                                                                         *)
(* Many requests remove versions: a delete by id, a batch, a put, copy or  *)
(* completed upload that replaces the null version, a replicated write, a  *)
(* lifecycle rule.  All are the action Remove, because the guard is part   *)
(* of the function that the register applies, and not of any API.  The     *)
(* other things that destroy data never change a head.  They only drop     *)
(* what no head needs: they are the action Collect.                        *)
(*                                                                         *)
(* A retention ends at a time, and clocks fail.  The clocks of the nodes   *)
(* in Faulty show anything, and may jump either way between two readings.  *)
(* The others may lag by any amount, and are at most Skew ahead.           *)
(***************************************************************************)
EXTENDS Locks, FiniteSets

CONSTANTS Node, Faulty, Skew, TimeMax

IsMajority(nodes) == 2 * Cardinality(nodes) > Cardinality(Node)

ASSUME MostClocksAreRight == Faulty \subseteq Node /\ ~IsMajority(Faulty)

Time == 0..TimeMax
Lock == [mode : {"none"}, until : {0}, hold : BOOLEAN]
            \cup [mode : {"GOVERNANCE", "COMPLIANCE"}, until : Time \ {0}, hold : BOOLEAN]

VARIABLES
    now,        \* the true time, which no node can read
    heard,      \* node -> its clock, as the coordinator last heard it
    stored,     \* "version": the head has it; "garbage": only its bytes are left; "nothing"
    lock,       \* the version's lock
    due,        \* does a lifecycle rule select the version, with the tags that it has now?
    selection,  \* what the lifecycle worker holds: "nothing", or a "current" or "stale" verdict
    by          \* who made the last change: "client", "bypass" (a client with that right), "rule"

vars == <<now, heard, stored, lock, due, selection, by>>

TypeOK ==
    /\ now \in Time /\ heard \in [Node -> Time] /\ lock \in Lock /\ due \in BOOLEAN
    /\ stored \in {"version", "garbage", "nothing"}
    /\ selection \in {"nothing", "current", "stale"}
    /\ by \in {"client", "bypass", "rule"}

Init ==
    /\ now = 0 /\ heard = [n \in Node |-> 0]
    /\ stored = "version" /\ lock \in Lock /\ due \in BOOLEAN
    /\ selection = "nothing" /\ by = "client"

(* The latest time that the clocks of a majority have reached.  One of *)
(* them is not faulty, so this is at most Skew ahead of the true time. *)
Reached(time) == IsMajority({n \in Node : heard[n] >= time})
QuorumTime == CHOOSE time \in Time : Reached(time) /\ ~Reached(time + 1)

-----------------------------------------------------------------------------
Tick ==
    /\ now < TimeMax
    /\ now' = now + 1
    /\ UNCHANGED <<heard, stored, lock, due, selection, by>>

Hear(n, time) ==
    /\ n \in Faulty \/ time <= now + Skew
    /\ heard' = [heard EXCEPT ![n] = time]
    /\ UNCHANGED <<now, stored, lock, due, selection, by>>

(* A change of the version's lock or tags.  It makes a new generation, *)
(* so a verdict on the one before is stale.                            *)
Amend(who, new, selected) ==
    /\ stored = "version"
    /\ MayRelock(lock, new, QuorumTime, who = "bypass")
    /\ lock' = new /\ due' = selected /\ by' = who
    /\ selection' = IF selection = "nothing" THEN selection ELSE "stale"
    /\ UNCHANGED <<now, heard, stored>>

Remove(who) ==
    /\ stored = "version"
    /\ MayRemove(lock, QuorumTime, who = "bypass")
    /\ stored' = "garbage" /\ by' = who
    /\ lock' = NoLock /\ due' = FALSE /\ selection' = "nothing"
    /\ UNCHANGED <<now, heard>>

(* The lifecycle worker reads the head, and finds the version due. *)
Select ==
    /\ due
    /\ selection' = "current"
    /\ UNCHANGED <<now, heard, stored, lock, due, by>>

(* It deletes on the condition that the generation is the one it checked. *)
Expire == selection = "current" /\ Remove("rule")

(* Parts are deleted when no version names them, tombstones are heads without versions (Healing), *)
(* and a bucket is deleted only without versions (Bucket).  Eviction loses nothing (Tiering).     *)
Collect ==
    /\ stored = "garbage"
    /\ stored' = "nothing"
    /\ UNCHANGED <<now, heard, lock, due, selection, by>>

Next ==
    \/ Tick \/ Select \/ Expire \/ Collect
    \/ \E n \in Node, time \in Time : Hear(n, time)
    \/ \E who \in {"client", "bypass"} :
          \/ Remove(who)
          \/ \E new \in Lock : Amend(who, new, due)
    \/ Amend("client", lock, ~due)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
IsRetained(mode) == stored = "version" /\ lock.mode = mode /\ now + Skew < lock.until
StaysRetained == stored' = "version" /\ lock'.mode = lock.mode /\ lock'.until >= lock.until

(* Until Skew before its date, nobody removes a version in compliance mode or weakens its lock. *)
ComplianceBindsAll == [][IsRetained("COMPLIANCE") => StaysRetained]_vars

(* In governance mode, only a client with the right to bypass it does. *)
GovernanceNeedsBypass == [][IsRetained("GOVERNANCE") /\ by' # "bypass" => StaysRetained]_vars

(* A version under a legal hold stays, whatever the time and the rights. *)
HeldVersionsStay == [][lock.hold => stored' = stored]_vars

(* A lifecycle rule removes only what it selects at that moment. *)
OnlyWhatIsDueExpires == [][stored = "version" /\ by' = "rule" => due]_vars

THEOREM ALockedVersionIsNeverRemoved ==
    Spec => ComplianceBindsAll /\ GovernanceNeedsBypass /\ HeldVersionsStay

THEOREM LifecycleNeverRacesANewerWrite == Spec => OnlyWhatIsDueExpires
=============================================================================
