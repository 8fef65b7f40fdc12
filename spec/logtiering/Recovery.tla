------------------------------ MODULE Recovery ------------------------------
(***************************************************************************)
(* The code is impl/components/logtier/hot/pager.py.                       *)
(* It follows ARIES: transactions change pages                             *)
(* in a buffer pool that steals and does not force, behind a write-ahead   *)
(* log with fuzzy checkpoints.  A crash may come at any time, also during  *)
(* a recovery, and keeps any part of the WAL that was not forced.          *)
(*                                                                         *)
(* A page holds one value: the transaction that wrote it, or 0.  A write   *)
(* of a page is atomic here.  The code makes it so by logging an image of  *)
(* the page, which `tracegen sim` tests with torn writes.                  *)
(* Analysis changes nothing on the disk, and so is one step.               *)
(***************************************************************************)
EXTENDS FiniteSets, Integers, Sequences

CONSTANTS Page, Transaction

VARIABLES
    wal,         \* the records; an LSN is a place in it
    forced,      \* how many of them are durable
    disk,        \* [Page -> its value and the LSN of its last change]
    pool,        \* the same in memory; for a page that is not there, as on the disk
    dirty,       \* [Page -> the LSN from which to redo it, or 0 if it is clean]
    active,      \* [Transaction -> the LSN of its next update to undo, 0 if none is left, or Idle]
    checkpoint,  \* the length of the WAL and the two tables, as last saved
    phase,       \* "run", "down", "redo" or "undo"
    redoing      \* the next LSN to redo

vars == <<wal, forced, disk, pool, dirty, active, checkpoint, phase, redoing>>

Idle == -1
Max(S) == IF S = {} THEN 0 ELSE CHOOSE x \in S : \A y \in S : y <= x
Min(S) == CHOOSE x \in S : \A y \in S : x <= y
Clean == [p \in Page |-> 0]
NoneActive == [t \in Transaction |-> Idle]
Of(kind) == {lsn \in DOMAIN wal : wal[lsn].kind = kind}
Changes == Of("update") \cup Of("compensation")

Record(kind, t, p, before, after, next) ==
    [kind |-> kind, transaction |-> t, page |-> p, before |-> before, after |-> after, next |-> next]

Init ==
    /\ wal = <<>> /\ forced = 0
    /\ disk = [p \in Page |-> [value |-> 0, lsn |-> 0]] /\ pool = disk
    /\ dirty = Clean /\ active = NoneActive
    /\ checkpoint = [lsn |-> 0, dirty |-> Clean, active |-> NoneActive]
    /\ phase = "run" /\ redoing = 0

(* Log a change, and make it in the pool.                                  *)
Change(record) ==
    /\ wal' = Append(wal, record)
    /\ pool' = [pool EXCEPT ![record.page] = [value |-> record.after, lsn |-> Len(wal')]]
    /\ dirty' = [dirty EXCEPT ![record.page] = IF @ = 0 THEN Len(wal') ELSE @]

End(kind, t) ==
    /\ wal' = Append(wal, Record(kind, t, 0, 0, 0, 0))
    /\ active' = [active EXCEPT ![t] = Idle]
    /\ UNCHANGED <<forced, disk, pool, dirty, checkpoint, phase, redoing>>

-----------------------------------------------------------------------------
(* Open transactions write different pages, and no id is used again.       *)
Update(t, p) ==
    /\ phase = "run"
    /\ \A lsn \in Of("commit") \cup Of("abort") : wal[lsn].transaction # t
    /\ \A other \in Transaction \ {t} : pool[p].value = other => active[other] = Idle
    /\ Change(Record("update", t, p, pool[p].value, t, Max({active[t], 0})))
    /\ active' = [active EXCEPT ![t] = Len(wal')]
    /\ UNCHANGED <<forced, disk, checkpoint, phase, redoing>>

Commit(t) == phase = "run" /\ active[t] # Idle /\ End("commit", t)

Force ==
    /\ phase # "down"
    /\ forced' = Len(wal)
    /\ UNCHANGED <<wal, disk, pool, dirty, active, checkpoint, phase, redoing>>

(* The rule of the write-ahead log.                                        *)
Flush(p) ==
    /\ phase # "down" /\ pool[p] # disk[p]
    /\ pool[p].lsn <= forced
    /\ disk' = [disk EXCEPT ![p] = pool[p]]
    /\ dirty' = IF phase = "redo" THEN dirty ELSE [dirty EXCEPT ![p] = 0]
    /\ UNCHANGED <<wal, forced, pool, active, checkpoint, phase, redoing>>

Checkpoint ==
    /\ phase = "run" /\ forced = Len(wal)
    /\ checkpoint' = [lsn |-> Len(wal), dirty |-> dirty, active |-> active]
    /\ UNCHANGED <<wal, forced, disk, pool, dirty, active, phase, redoing>>

Crash ==
    /\ \E kept \in forced..Len(wal) : wal' = SubSeq(wal, 1, kept) /\ forced' = kept
    /\ pool' = disk /\ dirty' = Clean /\ active' = NoneActive
    /\ phase' = "down" /\ redoing' = 0
    /\ UNCHANGED <<disk, checkpoint>>

-----------------------------------------------------------------------------
Since == (checkpoint.lsn + 1)..Len(wal)

DirtySince(p) ==
    LET changes == {lsn \in Since \cap Changes : wal[lsn].page = p}
    IN  IF checkpoint.dirty[p] > 0 \/ changes = {} THEN checkpoint.dirty[p] ELSE Min(changes)

UndoNext(t) ==
    LET last == Max({lsn \in Since : wal[lsn].transaction = t})
    IN  CASE last = 0                        -> checkpoint.active[t]
          [] last \in Of("update")           -> last
          [] last \in Of("compensation")     -> wal[last].next
          [] OTHER                           -> Idle

Analyse ==
    /\ phase = "down"
    /\ dirty' = [p \in Page |-> DirtySince(p)]
    /\ active' = [t \in Transaction |-> UndoNext(t)]
    /\ redoing' = Min(({dirty'[p] : p \in Page} \ {0}) \cup {Len(wal) + 1})
    /\ phase' = "redo"
    /\ UNCHANGED <<wal, forced, disk, pool, checkpoint>>

(* History is repeated, that of losers too.  A page that already has the   *)
(* change is left alone.                                                   *)
IsMissing(lsn) ==
    /\ lsn \in Changes
    /\ dirty[wal[lsn].page] \in 1..lsn
    /\ pool[wal[lsn].page].lsn < lsn

Redo ==
    /\ phase = "redo"
    /\ pool' = IF IsMissing(redoing)
               THEN [pool EXCEPT ![wal[redoing].page] = [value |-> wal[redoing].after, lsn |-> redoing]]
               ELSE pool
    /\ IF redoing < Len(wal) THEN redoing' = redoing + 1 /\ phase' = phase ELSE redoing' = 0 /\ phase' = "undo"
    /\ UNCHANGED <<wal, forced, disk, dirty, active, checkpoint>>

(* The compensation points past the update, which is thus undone once.     *)
Undo(t) ==
    /\ phase = "undo" /\ active[t] > 0
    /\ LET update == wal[active[t]]
       IN  /\ Change(Record("compensation", t, update.page, 0, update.before, update.next))
           /\ active' = [active EXCEPT ![t] = update.next]
    /\ UNCHANGED <<forced, disk, checkpoint, phase, redoing>>

Abort(t) == phase = "undo" /\ active[t] = 0 /\ End("abort", t)

Resume ==
    /\ phase = "undo" /\ active = NoneActive
    /\ phase' = "run"
    /\ UNCHANGED <<wal, forced, disk, pool, dirty, active, checkpoint, redoing>>

ValueAfter(lsns, p) == LET last == Max({lsn \in lsns : wal[lsn].page = p}) IN IF last = 0 THEN 0 ELSE wal[last].after

(* The pager applies a record or an image to its copy of a page, as a part *)
(* of Update, Redo or Undo.  The copy never goes back, and has the value   *)
(* that the WAL gives it at its new LSN.  The old LSN is not compared with *)
(* `disk', because a power cut may have torn the page's last write.        *)
MayChangePage(p, oldLsn, newLsn, value) ==
    /\ newLsn \in oldLsn..Len(wal)
    /\ value = ValueAfter(Changes \cap 1..newLsn, p)

ChangePage(p, oldLsn, newLsn, value) == MayChangePage(p, oldLsn, newLsn, value) /\ UNCHANGED vars

PageValue == Transaction \cup {0}

Next ==
    \/ \E t \in Transaction, p \in Page : Update(t, p)
    \/ \E t \in Transaction : Commit(t) \/ Undo(t) \/ Abort(t)
    \/ \E p \in Page : Flush(p)
    \/ \E value \in PageValue, p \in Page, oldLsn \in 0..Len(wal), newLsn \in 0..Len(wal) :
           ChangePage(p, oldLsn, newLsn, value)
    \/ Force \/ Checkpoint \/ Crash \/ Analyse \/ Redo \/ Resume

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
Committed == {lsn \in Of("update") : \E c \in Of("commit") : wal[c].transaction = wal[lsn].transaction}

(* However often recovery was interrupted, it ends in the same state.      *)
OnlyWinners == phase = "run" /\ active = NoneActive => \A p \in Page : pool[p].value = ValueAfter(Committed, p)

HistoryIsRepeated == phase = "undo" => \A p \in Page : pool[p].value = ValueAfter(Changes, p)

NeverGoesBack == \A p \in Page : pool[p].lsn >= disk[p].lsn

UndoneOnce == Cardinality(Of("compensation")) <= Cardinality(Of("update") \ Committed)

THEOREM UndoUndoesLosersOnlyAndAllOfThem == Spec => []OnlyWinners
THEOREM RedoIsCompleteAndIdempotent == Spec => [](HistoryIsRepeated /\ NeverGoesBack)
THEOREM ACrashInRecoveryAddsNoWork == Spec => []UndoneOnce
=============================================================================
