------------------------------- MODULE Mirror -------------------------------
(***************************************************************************)
(* One database of a node has copies on several of its disks.  A commit    *)
(* goes to one copy after the other, and the disk table lists the copies   *)
(* that have every acknowledged commit.  Disks fail, the node crashes, and *)
(* any disks may be missing at a start, and be back at a later one.        *)
(*                                                                         *)
(* No acknowledged commit is lost or undone while fewer disks are lost     *)
(* than there are copies: a start then finds one of them, and with it a    *)
(* table whose copies are all complete.                                    *)
(*                                                                         *)
(* The code is in impl/storage/multidisk/mirror.py and directories.py.     *)
(* What this leaves out: corrupt rows; a copy that was rolled back; and a  *)
(* start with none of the disks of the last run, which the node refuses    *)
(* (may_start and may_continue of impl/protocol/disks.py).                 *)
(***************************************************************************)
EXTENDS Naturals, Sequences

CONSTANTS Disk, Holder, CommitsMax, SequenceMax, CrashesMax
ASSUME Holder \subseteq Disk  \* those that may have a copy; the others have only the table

VARIABLES
    db,          \* for each disk: the commits in its copy, in order
    partial,     \* the disks whose copy lacks rows, although it has the number of the last commit
    label,       \* for each disk: its copy of the table, [sequence, copies, excluded]
    serving,     \* the disks in service; none while the node is down
    table,       \* the table in memory
    unwritten,   \* the disks in service that have yet to get it
    least,       \* the lowest sequence number of a table that this run may act on
    copies,      \* the copies in use
    joining,     \* the copy that is being made, if any
    isRecorded,  \* the table on all disks in service is known to list exactly `copies'
    phase,       \* "idle", "align", "commit" or "undo"
    todo,        \* the copies that this phase has yet to write
    last,        \* the disks of the last run: in service when the copies were recorded, and not excluded since
    issued,      \* how many commits were begun; each is known by its number among them
    acked,       \* the database as of the last acknowledgement
    refused,     \* the commits that were answered with "the disk is full"
    crashes

ofCopies == <<db, partial>>
ofTable == <<label, table, unwritten, least>>
inUse == <<copies, joining, isRecorded>>
ofCommit == <<phase, todo>>
history == <<last, issued, acked, refused, crashes>>
vars == <<ofCopies, ofTable, serving, inUse, ofCommit, history>>

Init ==
    /\ db = [d \in Holder |-> <<>>] /\ partial = {}
    /\ table = [sequence |-> 0, copies |-> Holder, excluded |-> {}]
    /\ label = [d \in Disk |-> table] /\ unwritten = {} /\ least = 0
    /\ serving = Disk /\ copies = Holder /\ joining = {} /\ isRecorded = TRUE
    /\ phase = "idle" /\ todo = {}
    /\ last = Disk /\ issued = 0 /\ acked = <<>> /\ refused = {} /\ crashes = 0

Serves == phase = "idle" /\ isRecorded
Longest(S) == db[CHOOSE d \in S : \A e \in S : Len(db[e]) <= Len(db[d])]

-----------------------------------------------------------------------------
(* A commit.                                                               *)
Begin ==
    /\ Serves /\ issued < CommitsMax
    /\ issued' = issued + 1 /\ phase' = "commit" /\ todo' = copies
    /\ UNCHANGED <<ofCopies, ofTable, serving, inUse, last, acked, refused, crashes>>

Apply(d) ==
    /\ phase = "commit" /\ d \in todo
    /\ db' = [db EXCEPT ![d] = Append(@, issued)] /\ todo' = todo \ {d}
    /\ UNCHANGED <<partial, ofTable, serving, inUse, phase, history>>

(* A copy that was dropped lacks the commit, so it leaves the table first. *)
Acknowledge ==
    /\ phase = "commit" /\ todo = {} /\ isRecorded
    /\ db' = [d \in Holder |-> IF d \in joining THEN Append(db[d], issued) ELSE db[d]]
    /\ acked' = Longest(copies) /\ phase' = "idle"
    /\ UNCHANGED <<partial, ofTable, serving, inUse, todo, last, issued, refused, crashes>>

Full ==
    /\ phase = "commit" /\ todo # {}
    /\ phase' = "undo" /\ todo' = copies \ todo
    /\ UNCHANGED <<ofCopies, ofTable, serving, inUse, history>>

Undo(d) ==
    /\ phase = "undo" /\ d \in todo
    /\ db' = [db EXCEPT ![d] = SubSeq(@, 1, Len(@) - 1)] /\ todo' = todo \ {d}
    /\ UNCHANGED <<partial, ofTable, serving, inUse, phase, history>>

(* A copy that was dropped may have the commit, and would pass it on.      *)
Refuse ==
    /\ phase = "undo" /\ todo = {} /\ isRecorded
    /\ refused' = refused \cup {issued} /\ phase' = "idle"
    /\ UNCHANGED <<ofCopies, ofTable, serving, inUse, todo, last, issued, acked, crashes>>

-----------------------------------------------------------------------------
(* Copies go and come.  One is dropped if it is corrupt, has no space, is  *)
(* no longer wanted, or its disk fails.  The last one is never dropped.    *)
Without(d) ==
    /\ copies # {d}
    /\ copies' = copies \ {d} /\ joining' = joining \ {d} /\ todo' = todo \ {d}
    /\ isRecorded' = (isRecorded /\ d \notin copies)

Drop(d) ==
    /\ d \in copies \cup joining /\ Without(d)
    /\ UNCHANGED <<ofCopies, ofTable, serving, phase, history>>

Fail(d) ==
    /\ d \in serving /\ serving \cap last # {d} /\ Without(d)
    /\ serving' = serving \ {d} /\ unwritten' = unwritten \ {d}
    /\ UNCHANGED <<ofCopies, label, table, least, phase, history>>

(* The new copy overwrites an old one, which must have left the table.     *)
BeginCopy(d) ==
    /\ Serves /\ joining = {}
    /\ d \in serving \ copies
    /\ db' = [db EXCEPT ![d] = Longest(copies)] /\ partial' = partial \cup {d}
    /\ joining' = {d}
    /\ UNCHANGED <<ofTable, serving, copies, isRecorded, ofCommit, history>>

EndCopy ==
    /\ phase = "idle" /\ joining # {}
    /\ partial' = partial \ joining
    /\ copies' = copies \cup joining /\ joining' = {} /\ isRecorded' = FALSE
    /\ UNCHANGED <<db, ofTable, serving, ofCommit, history>>

-----------------------------------------------------------------------------
(* The table is written to one disk after the other, at any time.          *)
Rewrite(listed) ==
    /\ serving # {} /\ unwritten = {} /\ table.sequence < SequenceMax
    /\ listed # {}
    /\ table' = [sequence |-> table.sequence + 1, copies |-> listed, excluded |-> Disk \ serving]
    /\ unwritten' = serving
    /\ UNCHANGED <<ofCopies, label, least, serving, inUse, ofCommit, history>>

Write(d) ==
    /\ d \in unwritten
    /\ label' = [label EXCEPT ![d] = table] /\ unwritten' = unwritten \ {d}
    /\ last' = last \ table.excluded
    /\ UNCHANGED <<ofCopies, table, least, serving, inUse, ofCommit, issued, acked, refused, crashes>>

Record ==
    /\ ~isRecorded /\ table.copies = copies
    /\ unwritten = {} /\ table.excluded = Disk \ serving /\ table.sequence >= least
    /\ isRecorded' = TRUE /\ last' = serving
    /\ UNCHANGED <<ofCopies, ofTable, serving, copies, joining, ofCommit, issued, acked, refused, crashes>>

-----------------------------------------------------------------------------
Crash ==
    /\ serving # {} /\ crashes < CrashesMax
    /\ crashes' = crashes + 1
    /\ serving' = {} /\ table' = [sequence |-> 0, copies |-> Holder, excluded |-> {}]
    /\ unwritten' = {} /\ least' = 0
    /\ copies' = {} /\ joining' = {} /\ isRecorded' = FALSE /\ phase' = "idle" /\ todo' = {}
    /\ UNCHANGED <<ofCopies, label, last, issued, acked, refused>>

(* The newest table counts, and the other disks get it: also one that has  *)
(* another table with the same number, from a run that crashed early.      *)
(* A missing disk may have a table that is one later, even if it was       *)
(* excluded long ago.  Two more writes get above that.                     *)
Start(present, newest) ==
    /\ serving = {} /\ present \cap last # {}
    /\ newest \in present
    /\ \A d \in present : label[d].sequence <= label[newest].sequence
    /\ serving' = present /\ table' = label[newest]
    /\ unwritten' = {d \in present \ table'.excluded : label[d] # table'}
    /\ least' = IF present = Disk /\ table'.excluded = {} THEN 0 ELSE table'.sequence + 2
    /\ copies' = table'.copies \cap present /\ isRecorded' = FALSE
    /\ todo' = {d \in copies' : Len(db[d]) < Len(Longest(copies'))}
    /\ phase' = IF todo' = {} THEN "idle" ELSE "align"
    /\ UNCHANGED <<ofCopies, label, joining, history>>

(* Only the paths of the last commit are copied.                           *)
Align(d) ==
    /\ phase = "align" /\ d \in todo
    /\ LET all == Longest(copies) IN
           db' = [db EXCEPT ![d] = IF Len(@) < Len(all) THEN Append(@, all[Len(all)]) ELSE @]
    /\ todo' = todo \ {d}
    /\ UNCHANGED <<partial, ofTable, serving, inUse, phase, history>>

Aligned ==
    /\ phase = "align" /\ todo = {} /\ phase' = "idle"
    /\ UNCHANGED <<ofCopies, ofTable, serving, inUse, todo, history>>

Next ==
    \/ Begin \/ Acknowledge \/ Full \/ Refuse \/ EndCopy \/ Record \/ Crash \/ Aligned
    \/ \E d \in Holder : Apply(d) \/ Undo(d) \/ Drop(d) \/ BeginCopy(d) \/ Align(d)
    \/ \E d \in Disk : Fail(d) \/ Write(d)
    \/ \E listed \in {copies, table.copies} : Rewrite(listed)
    \/ \E present \in SUBSET Disk, newest \in Disk : Start(present, newest)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* The copies that a start may use, whichever disks it finds.              *)
Listed == UNION {label[d].copies : d \in {e \in Disk : \E l \in last : label[l].sequence <= label[e].sequence}}

NoCommitIsLost ==
    \A d \in Listed \cup copies : d \notin partial /\ Len(db[d]) >= Len(acked) /\ SubSeq(db[d], 1, Len(acked)) = acked

NoRefusedCommitReturns == \A d \in Listed \cup copies : \A i \in DOMAIN db[d] : db[d][i] \notin refused

CopiesAgree == Serves => \A d, e \in copies : db[d] = db[e]

THEOREM NoAcknowledgedCommitIsLost == Spec => []NoCommitIsLost
THEOREM ARefusedCommitHasNoEffect == Spec => [](NoRefusedCommitReturns /\ CopiesAgree)
=============================================================================
