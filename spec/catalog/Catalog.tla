------------------------------ MODULE Catalog ------------------------------
(***************************************************************************)
(* How the catalog commits (impl/components/lakehouse/catalog/store.py).   *)
(*                                                                         *)
(* Each table is a register with compare-and-set, as module Register       *)
(* provides.  A commit to one table is one conditional write.  A commit to *)
(* several first leaves an intent in each, and then takes effect by one    *)
(* conditional write to a record of its own.  Anybody may abort it until   *)
(* then, and anybody may complete it afterwards.                           *)
(*                                                                         *)
(* A client that gets no answer sends its commit again, so a commit has    *)
(* several attempts, which may overlap.  No action describes a crash: a    *)
(* crashed attempt is one that takes no more steps.  An attempt appends to *)
(* whatever it reads, as a rebased append does.  Requirements would only   *)
(* remove behaviours.                                                      *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Table,
    Attempt,      \* positive numbers
    KeyOf(_),     \* the idempotency key of an attempt's commit: a positive number
    TablesOf(_),  \* the tables that the commit with this key changes
    KeysMax,      \* how many keys a register remembers
    Swept         \* the tables whose orphans are removed, once each

VARIABLES
    cell,     \* cell[t] is the register of table t
    record,   \* record[a] is "pending", "committed" or "absent", which means aborted
    files,    \* <<t, a>> is the metadata file that attempt a wrote for table t
    pc,
    seen,     \* seen[a][t] is what attempt a has read of cell[t]
    helper,   \* helper[t] is a cell with an intent that somebody has come across
    sweeper

vars == <<cell, record, files, pc, seen, helper, sweeper>>

Empty  == [log |-> << >>, keys |-> {}, forgotten |-> 0, file |-> 0]
Unread == [etag |-> 0, state |-> Empty, intent |-> 0]
Own(a) == TablesOf(KeyOf(a))

(* The state after attempt a.  The smallest key makes room, and leaves a   *)
(* bound behind.  Keys begin with a time, but safety needs no good clock.  *)
After(s, a) ==
    LET all  == s.keys \cup {KeyOf(a)}
        lost == IF Cardinality(all) > KeysMax
                  THEN CHOOSE k \in all : \A j \in all : k <= j
                  ELSE s.forgotten
    IN  [log |-> Append(s.log, KeyOf(a)), keys |-> all \ {lost}, forgotten |-> lost, file |-> a]

(* What a reader makes of a cell.                                          *)
Current(c) ==
    IF c.intent # 0 /\ record[c.intent] = "committed" THEN After(c.state, c.intent) ELSE c.state

Write(t, s, i) == cell' = [cell EXCEPT ![t] = [etag |-> @.etag + 1, state |-> s, intent |-> i]]
Goto(a, label) == pc' = [pc EXCEPT ![a] = label]
-----------------------------------------------------------------------------
Init ==
    /\ cell = [t \in Table |-> [Unread EXCEPT !.etag = 1]]
    /\ record = [a \in Attempt |-> "absent"]
    /\ files = Table \X {0}
    /\ pc = [a \in Attempt |-> "reading"]
    /\ seen = [a \in Attempt |-> [t \in Table |-> Unread]]
    /\ helper = [t \in Table |-> Unread]
    /\ sweeper = [t \in Swept |-> [pc |-> "idle", orphans |-> {}]]

Read(a, t) ==
    /\ pc[a] = "reading" /\ seen[a][t] = Unread
    /\ cell[t].intent = 0  \* a writer waits for the transaction, or aborts it
    /\ seen' = [seen EXCEPT ![a][t] = cell[t]]
    /\ Goto(a, CASE KeyOf(a) \in cell[t].state.keys     -> "acknowledged"
                 [] KeyOf(a) <= cell[t].state.forgotten -> "unknown"
                 [] OTHER                               -> "reading")
    /\ UNCHANGED <<cell, record, files, helper, sweeper>>

(* Files are written after the reads, and no other attempt uses them.      *)
(* Fence relies on that.                                                   *)
Begin(a) ==
    /\ pc[a] = "reading" /\ \A t \in Own(a) : seen[a][t] # Unread
    /\ files' = files \cup (Own(a) \X {a})
    /\ record' = [record EXCEPT ![a] = IF Cardinality(Own(a)) > 1 THEN "pending" ELSE @]
    /\ Goto(a, "writing")
    /\ UNCHANGED <<cell, seen, helper, sweeper>>

IsUnchanged(a, t) == cell[t].etag = seen[a][t].etag

Swap(a, t) ==
    /\ pc[a] = "writing" /\ Own(a) = {t}
    /\ IsUnchanged(a, t)
    /\ Write(t, After(seen[a][t].state, a), 0)
    /\ Goto(a, "acknowledged")
    /\ UNCHANGED <<record, files, seen, helper, sweeper>>

Prepare(a, t) ==
    /\ pc[a] = "writing" /\ Own(a) # {t} /\ seen[a][t].intent # a
    /\ IsUnchanged(a, t)
    /\ Write(t, seen[a][t].state, a)
    /\ seen' = [seen EXCEPT ![a][t].intent = a]
    /\ UNCHANGED <<record, files, pc, helper, sweeper>>

Commit(a) ==
    /\ pc[a] = "writing" /\ record[a] = "pending"
    /\ \A t \in Own(a) : seen[a][t].intent = a
    /\ record' = [record EXCEPT ![a] = "committed"]
    /\ Goto(a, "acknowledged")
    /\ UNCHANGED <<cell, files, seen, helper, sweeper>>

Abort(a) ==
    /\ record[a] = "pending"
    /\ record' = [record EXCEPT ![a] = "absent"]
    /\ UNCHANGED <<cell, files, pc, seen, helper, sweeper>>

Notice(t) ==
    /\ cell[t].intent # 0
    /\ helper' = [helper EXCEPT ![t] = cell[t]]
    /\ UNCHANGED <<cell, record, files, pc, seen, sweeper>>

(* A slow helper finds no record of a transaction that has long been       *)
(* completed, and takes it for aborted.  Only the etag stops it.           *)
Resolve(t) ==
    /\ helper[t] # Unread /\ record[helper[t].intent] # "pending"
    /\ cell[t].etag = helper[t].etag
    /\ Write(t, Current(helper[t]), 0)
    /\ UNCHANGED <<record, files, pc, seen, helper, sweeper>>

Forget(a) ==
    /\ record[a] = "committed"
    /\ \A t \in Own(a) : cell[t].intent # a
    /\ record' = [record EXCEPT ![a] = "absent"]
    /\ UNCHANGED <<cell, files, pc, seen, helper, sweeper>>
-----------------------------------------------------------------------------
(* A file that no table names may belong to an attempt that is merely      *)
(* slow.  So the sweeper lists the files, and then rewrites the register:  *)
(* no attempt that wrote one of them can succeed after that.               *)
List(t) ==
    /\ sweeper[t].pc = "idle"
    /\ sweeper' = [sweeper EXCEPT ![t] = [pc |-> "listed", orphans |-> {f \in files : f[1] = t}]]
    /\ UNCHANGED <<cell, record, files, pc, seen, helper>>

(* Deleting in the same step is the worst case: files never come back.     *)
Fence(t) ==
    /\ sweeper[t].pc = "listed" /\ cell[t].intent = 0
    /\ Write(t, cell[t].state, 0)
    /\ files' = files \ (sweeper[t].orphans \ {<<t, cell[t].state.file>>})
    /\ sweeper' = [sweeper EXCEPT ![t] = [pc |-> "done", orphans |-> {}]]
    /\ UNCHANGED <<record, pc, seen, helper>>

Next ==
    \/ \E a \in Attempt : \/ \E t \in Own(a) : Read(a, t) \/ Swap(a, t) \/ Prepare(a, t)
                          \/ Begin(a) \/ Commit(a) \/ Abort(a) \/ Forget(a)
    \/ \E t \in Table : Notice(t) \/ Resolve(t)
    \/ \E t \in Swept : List(t) \/ Fence(t)

Spec == Init /\ [][Next]_vars
-----------------------------------------------------------------------------
Times(a, t) ==
    LET log == Current(cell[t]).log IN Cardinality({i \in DOMAIN log : log[i] = KeyOf(a)})

AtMostOnce == \A a \in Attempt, t \in Table : Times(a, t) <= 1

AllOrNothing == \A a \in Attempt : \A t, u \in Own(a) : Times(a, t) > 0 => Times(a, u) > 0

NoCommitIsLost == \A a \in Attempt : pc[a] = "acknowledged" => \E t \in Own(a) : Times(a, t) > 0

MetadataExists == \A t \in Table : <<t, Current(cell[t]).file>> \in files

THEOREM AnAcknowledgedCommitIsAppliedExactlyOnce == Spec => [](NoCommitIsLost /\ AtMostOnce)

THEOREM ATransactionIsAtomic == Spec => []AllOrNothing

THEOREM ATableNeverNamesAMissingMetadataFile == Spec => []MetadataExists
=============================================================================
