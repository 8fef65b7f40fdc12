------------------------------- MODULE Sharing -------------------------------
(***************************************************************************)
(* The immutable objects that volumes and snapshots share, and when they   *)
(* may be deleted.                                                         *)
(*                                                                         *)
(* The collector can read only one root at a time.  Meanwhile a writer     *)
(* stores objects that nothing names yet, and a snapshot takes over        *)
(* objects that the writer is about to give up.  The first are safe as     *)
(* they carry a number beyond the last checkpoint.  The second are safe as *)
(* snapshot and collector each end with a compare-and-set of the catalog,  *)
(* so that only one of two that overlap succeeds.                          *)
(*                                                                         *)
(* What this leaves out, and why that is sound:                            *)
(*                                                                         *)
(*  - Pages.  A root is the set of all objects below it.  A collector that *)
(*    misses a page deletes nothing.                                       *)
(*  - Clones and rollbacks.  Like a snapshot, each copies a root within    *)
(*    one change of the catalog, and is then a volume like this one.       *)
(*  - Other collectors.  An object that is condemned may be deleted at any *)
(*    later time, so earlier collections overlap with this one.            *)
(*                                                                         *)
(* The code is collector.py and operations.py in impl/components/volumes.  *)
(***************************************************************************)
EXTENDS Integers

CONSTANTS BaseMax, RevisionMax   \* bound the model

VARIABLES
    stored,     \* the objects that were ever stored
    condemned,  \* those of them that are deleted, or may be at any time
    volume,     \* the checkpoint that the journal's last record names
    catalog,    \* its revision, and the objects of all snapshots
    snapshot,   \* a snapshot in progress
    collector   \* a collection in progress

vars == <<stored, condemned, volume, catalog, snapshot, collector>>

Idle == [step |-> "idle"]

(* An object is named after the checkpoint that it is for, and its maker.  *)
NewObject(maker) == [seq |-> volume.base + 1, maker |-> maker]
Writer == -1

Init ==
    /\ stored = {} /\ condemned = {}
    /\ volume = [base |-> 0, root |-> {}]
    /\ catalog = [revision |-> 0, kept |-> {}]
    /\ snapshot = Idle /\ collector = Idle

Store ==
    /\ volume.base < BaseMax
    /\ stored' = stored \cup {NewObject(Writer)}
    /\ UNCHANGED <<condemned, volume, catalog, snapshot, collector>>

Checkpoint ==
    /\ NewObject(Writer) \in stored
    /\ \E live \in SUBSET volume.root :
           volume' = [base |-> volume.base + 1, root |-> live \cup {NewObject(Writer)}]
    /\ UNCHANGED <<stored, condemned, catalog, snapshot, collector>>

Change(kept) ==
    /\ catalog.revision < RevisionMax
    /\ catalog' = [revision |-> catalog.revision + 1, kept |-> kept]

-----------------------------------------------------------------------------
(* A snapshot may start over at any time, and so may the collector.        *)
SnapshotBegins ==
    /\ snapshot' = [step |-> "begun", revision |-> catalog.revision, root |-> {}]
    /\ UNCHANGED <<stored, condemned, volume, catalog, collector>>

SnapshotFolds ==
    /\ snapshot.step = "begun"
    /\ LET page == NewObject(snapshot.revision)
       IN  /\ page \notin stored
           /\ stored' = stored \cup {page}
           /\ snapshot' = [snapshot EXCEPT !.step = "folded", !.root = volume.root \cup {page}]
    /\ UNCHANGED <<condemned, volume, catalog, collector>>

SnapshotCommits ==
    /\ snapshot.step = "folded"
    /\ snapshot.revision = catalog.revision
    /\ Change(catalog.kept \cup snapshot.root)
    /\ snapshot' = Idle
    /\ UNCHANGED <<stored, condemned, volume, collector>>

SnapshotsAreDeleted ==
    /\ catalog.kept # {}
    /\ Change({})
    /\ UNCHANGED <<stored, condemned, volume, snapshot, collector>>

-----------------------------------------------------------------------------
List ==
    /\ collector' = [step |-> "listed", revision |-> 0, unmarked |-> stored \ condemned]
    /\ UNCHANGED <<stored, condemned, volume, catalog, snapshot>>

(* An attempt that is repeated keeps the marks of those before it.         *)
MarkSnapshots ==
    /\ collector.step \in {"listed", "marked"}
    /\ collector' = [step |-> "marking", revision |-> catalog.revision,
                     unmarked |-> collector.unmarked \ catalog.kept]
    /\ UNCHANGED <<stored, condemned, volume, catalog, snapshot>>

MarkVolume ==
    /\ collector.step = "marking"
    /\ collector' = [collector EXCEPT !.step = "marked",
                                      !.unmarked = {o \in @ \ volume.root : o.seq <= volume.base}]
    /\ UNCHANGED <<stored, condemned, volume, catalog, snapshot>>

Condemn ==
    /\ collector.step = "marked"
    /\ collector.revision = catalog.revision
    /\ Change(catalog.kept)
    /\ condemned' = condemned \cup collector.unmarked
    /\ collector' = Idle
    /\ UNCHANGED <<stored, volume, snapshot>>

Next ==
    \/ Store \/ Checkpoint
    \/ SnapshotBegins \/ SnapshotFolds \/ SnapshotCommits \/ SnapshotsAreDeleted
    \/ List \/ MarkSnapshots \/ MarkVolume \/ Condemn

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
NothingNamedIsGone == volume.root \cup catalog.kept \subseteq stored \ condemned

THEOREM NothingThatAVolumeNamesIsDeleted == Spec => []NothingNamedIsGone
=============================================================================
