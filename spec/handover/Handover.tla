------------------------------ MODULE Handover ------------------------------
(***************************************************************************)
(* One slot of one node moves from disk to disk, while the node serves it. *)
(*                                                                         *)
(* To Register.tla, the node is one acceptor whose state never goes back.  *)
(* So whichever disk serves the slot must have its latest state, whenever  *)
(* the node has crashed, and whichever disks are there when it starts.  If *)
(* that disk is missing, the slot is silent, as any acceptor may be; if it *)
(* is replaced, that is Lose of Healing.tla.                               *)
(*                                                                         *)
(* The disk table says which disk has the slot.  Each disk has a copy, and *)
(* the copies are written one at a time.  The code is in                   *)
(* impl/node/disks/handover.py and impl/storage/multidisk/directories.py.  *)
(* manifest.toml replays its traces.                                       *)
(*                                                                         *)
(* What this leaves out: files, which are found on any disk; the copies of *)
(* a database; and a start with none of the disks of the last run, after   *)
(* that has changed the table.                                             *)
(***************************************************************************)
EXTENDS Naturals

CONSTANTS Disk, StepsMax, SequenceMax, CrashesMax

VARIABLES
    disks,      \* the node's disks; no action changes them (a variable, so that one TLC replays many nodes)
    rows,       \* for each disk: how many steps of the slot it has, or Nothing
    label,      \* for each disk: its copy of the table, [sequence, owner, excluded, isFinal]
    serving,    \* the disks in service; none while the node is down
    last,       \* the disks that have taken the last table that was acted on
    table,      \* the table in memory
    unwritten,  \* the disks in service that have yet to get it
    target,     \* the disk to which the slot is being copied, or None
    isPaused,   \* the slot's steps are held back
    steps,      \* how many steps were acknowledged
    crashes

vars == <<disks, rows, label, serving, last, table, unwritten, target, isPaused, steps, crashes>>

None == 0  \* disks are numbered from 1
Nothing == StepsMax + 1

Init ==
    /\ disks \in SUBSET Disk
    /\ table \in [sequence : {0}, owner : disks, excluded : {{}}, isFinal : {TRUE}]
    /\ rows = [d \in disks |-> IF d = table.owner THEN 0 ELSE Nothing]
    /\ label = [d \in disks |-> table]
    /\ serving = disks /\ last = disks /\ unwritten = {}
    /\ target = None /\ isPaused = FALSE /\ steps = 0 /\ crashes = 0

IsComplete == table.isFinal /\ table.excluded = disks \ serving
IsCurrent == serving # {} /\ unwritten = {} /\ IsComplete
Serves == IsCurrent /\ table.owner \in serving /\ ~isPaused

ServeStep ==
    /\ Serves
    /\ steps < StepsMax
    /\ steps' = steps + 1
    /\ rows' = [rows EXCEPT ![table.owner] = steps + 1]
    /\ UNCHANGED <<disks, label, serving, last, table, unwritten, target, isPaused, crashes>>

-----------------------------------------------------------------------------
(* The move.  Steps go on after the rows were copied, so the copy may be   *)
(* old; it is brought up to date once they are held back.                  *)
CopyRows(d) ==
    /\ IsCurrent /\ table.owner \in serving
    /\ d \in serving \ {table.owner}
    /\ target \in {None, d}
    /\ target' = d
    /\ rows' = [rows EXCEPT ![d] = rows[table.owner]]
    /\ UNCHANGED <<disks, label, serving, last, table, unwritten, isPaused, steps, crashes>>

PauseSteps ==
    /\ target # None /\ ~isPaused
    /\ isPaused' = TRUE
    /\ rows' = [rows EXCEPT ![target] = rows[table.owner]]
    /\ UNCHANGED <<disks, label, serving, last, table, unwritten, target, steps, crashes>>

(* The source gets the new table first: from then on it never serves its   *)
(* old rows, even if it is the only disk that is left.                     *)
FlipOwner ==
    /\ isPaused /\ target # None
    /\ table.sequence < SequenceMax
    /\ table' = [table EXCEPT !.sequence = @ + 1, !.owner = target]
    /\ label' = [label EXCEPT ![table.owner] = table']
    /\ unwritten' = serving \ {table.owner}
    /\ target' = None /\ isPaused' = FALSE
    /\ UNCHANGED <<disks, rows, serving, last, steps, crashes>>

(* A disk that is missing may have a table that gives the slot to another. *)
PurgeRows(d) ==
    /\ IsCurrent /\ serving = disks
    /\ d \notin {table.owner, target}
    /\ rows' = [rows EXCEPT ![d] = Nothing]
    /\ UNCHANGED <<disks, label, serving, last, table, unwritten, target, isPaused, steps, crashes>>

-----------------------------------------------------------------------------
(* The table.                                                              *)
WriteTable(d) ==
    /\ d \in unwritten
    /\ label' = [label EXCEPT ![d] = table]
    /\ unwritten' = unwritten \ {d}
    /\ last' = IF unwritten' = {} /\ IsComplete THEN serving ELSE last
    /\ UNCHANGED <<disks, rows, serving, table, target, isPaused, steps, crashes>>

(* A disk that is missing may have a table that is one later.  So a table  *)
(* that excludes it is written twice, and the second is above that.  Only  *)
(* the lists of copies need this; for slots, FlipOwner's order is enough.  *)
Rewrite ==
    /\ serving # {} /\ unwritten = {} /\ ~IsComplete
    /\ table' = [table EXCEPT !.sequence = @ + 1, !.excluded = disks \ serving,
                              !.isFinal = (disks \ serving \subseteq table.excluded)]
    /\ unwritten' = serving
    /\ UNCHANGED <<disks, rows, label, serving, last, target, isPaused, steps, crashes>>

Crash ==
    /\ serving # {} /\ crashes < CrashesMax
    /\ crashes' = crashes + 1
    /\ serving' = {} /\ unwritten' = {} /\ target' = None /\ isPaused' = FALSE
    /\ UNCHANGED <<disks, rows, label, last, table, steps>>

(* The newest table counts, and the other disks get it.                    *)
OpenDisks(present, newest) ==
    /\ serving = {}
    /\ present \cap last # {}
    /\ newest \in present
    /\ \A d \in present : label[d].sequence <= label[newest].sequence
    /\ serving' = present
    /\ table' = label[newest]
    /\ unwritten' = {d \in present \ label[newest].excluded : label[d].sequence < label[newest].sequence}
    /\ UNCHANGED <<disks, rows, label, last, target, isPaused, steps, crashes>>

Next ==
    \/ ServeStep \/ PauseSteps \/ FlipOwner \/ Rewrite \/ Crash
    \/ \E d \in disks : CopyRows(d) \/ PurgeRows(d) \/ WriteTable(d)
    \/ serving' \in SUBSET disks /\ \E newest \in disks : OpenDisks(serving', newest)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
NoStaleCopyIsServed == Serves => rows[table.owner] = steps

LatestRowsAreKept == \E d \in disks : rows[d] = steps
=============================================================================
