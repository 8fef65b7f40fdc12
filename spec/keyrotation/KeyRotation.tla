---------------------------- MODULE KeyRotation ----------------------------
(***************************************************************************)
(* An encrypted object has a data key, which is sealed by a master key and *)
(* kept in the object's register.  To rotate a master key is to seal all   *)
(* data keys with another one, while clients keep writing.  Once a key is  *)
(* reported as retired, the operator deletes it; so nothing may need it.   *)
(*                                                                         *)
(* Each register is linearizable (module Register), so reading or          *)
(* conditionally writing one is a single step.  Nodes do not appear: they  *)
(* reload their configurations at different times, which we model by       *)
(* letting any step try any key.  The code is in impl/keys/cluster_keys.py *)
(* and impl/services/encryption/rotation.py.                               *)
(***************************************************************************)
EXTENDS Naturals

CONSTANTS Key, Path, WritesMax

VARIABLES
    canary,    \* the state of each master key, all in one register
    stored,    \* for each path: its body, whose data key it has, and what sealed that
    inFlight,  \* writes whose data key is sealed, and that may yet be chosen
    writes,    \* how many writes have begun; the number identifies a body
    worker     \* the keys being retired, the paths left, and what it read of each

vars == <<canary, stored, inFlight, writes, worker>>

Nothing == [body |-> 0, dataKey |-> 0, key |-> "none"]
Idle == [keys |-> {}, left |-> {}, read |-> [p \in Path |-> Nothing]]
In(state) == {k \in Key : canary[k] = state}

Init ==
    /\ canary = [k \in Key |-> "unused"]
    /\ stored = [p \in Path |-> Nothing]
    /\ inFlight = {}
    /\ writes = 0
    /\ worker = Idle

(***************************************************************************)
(* Writers.  A key is recorded before its first use, so that a node that   *)
(* lacks it can tell.  A write may fail at any time.                       *)
(***************************************************************************)
Record(k) ==
    /\ canary[k] = "unused"
    /\ canary' = [canary EXCEPT ![k] = "active"]
    /\ UNCHANGED <<stored, inFlight, writes, worker>>

Seal(k) ==
    /\ writes < WritesMax
    /\ canary[k] = "active"
    /\ writes' = writes + 1
    /\ inFlight' = inFlight \cup {[body |-> writes', dataKey |-> writes', key |-> k]}
    /\ UNCHANGED <<canary, stored, worker>>

End(w, p) ==
    /\ inFlight' = inFlight \ {w}
    /\ stored' \in {stored, [stored EXCEPT ![p] = w]}
    /\ UNCHANGED <<canary, writes, worker>>

(***************************************************************************)
(* The operator asks a node whose first key is k to retire some others.    *)
(***************************************************************************)
Begin(k, older) ==
    /\ k \in In("active") \ older
    /\ older \subseteq In("unused") \cup In("active")
    /\ canary' = [j \in Key |-> IF j \in older THEN "retiring" ELSE canary[j]]
    /\ UNCHANGED <<stored, inFlight, writes, worker>>

(***************************************************************************)
(* The worker.  The first conjunct of Start is our one assumption about    *)
(* time: the code waits for rotation_grace_s, after which every earlier    *)
(* write has been chosen or never will be.  Start is enabled in the middle *)
(* of a pass, too, which models a crash and a fresh start.                 *)
(***************************************************************************)
Start ==
    /\ \A w \in inFlight : w.key \notin In("retiring")
    /\ In("retiring") # {}
    /\ worker' = [Idle EXCEPT !.keys = In("retiring"), !.left = Path]
    /\ UNCHANGED <<canary, stored, inFlight, writes>>

Read(p) ==
    /\ p \in worker.left
    /\ worker' = IF stored[p].key \in worker.keys
                 THEN [worker EXCEPT !.read[p] = stored[p]]
                 ELSE [worker EXCEPT !.read[p] = Nothing, !.left = @ \ {p}]
    /\ UNCHANGED <<canary, stored, inFlight, writes>>

Reseal(p, k) ==
    /\ worker.read[p] # Nothing
    /\ stored[p] = worker.read[p]  \* otherwise a newer body would get the old data key
    /\ k \in In("active")
    /\ stored' = [stored EXCEPT ![p].dataKey = worker.read[p].dataKey, ![p].key = k]
    /\ worker' = [worker EXCEPT !.read[p] = Nothing, !.left = @ \ {p}]
    /\ UNCHANGED <<canary, inFlight, writes>>

Finish ==
    /\ worker.left = {}
    /\ canary' = [k \in Key |-> IF k \in worker.keys THEN "retired" ELSE canary[k]]
    /\ worker' = Idle
    /\ UNCHANGED <<stored, inFlight, writes>>

Next ==
    \/ \E k \in Key : Record(k) \/ Seal(k) \/ \E older \in SUBSET Key : Begin(k, older)
    \/ \E p \in Path : Read(p) \/ (\E w \in inFlight : End(w, p)) \/ (\E k \in Key : Reseal(p, k))
    \/ Start
    \/ Finish

Spec == Init /\ [][Next]_vars
-----------------------------------------------------------------------------
(* A node that has the active and the retiring keys can read everything.   *)
CanaryNamesEveryNeededKey ==
    \A p \in Path : stored[p] # Nothing => stored[p].key \in In("active") \cup In("retiring")

EveryBodyHasItsDataKey == \A p \in Path : stored[p].dataKey = stored[p].body

THEOREM NothingNeedsRetiredKeys == Spec => []CanaryNamesEveryNeededKey
THEOREM ResealingKeepsEachBodyReadable == Spec => []EveryBodyHasItsDataKey
=============================================================================
