----------------------------- MODULE SharingWalk ----------------------------
(***************************************************************************)
(* Random behaviours of Sharing: see Walk.  The code repeats an attempt    *)
(* only after its compare-and-set of the catalog has failed.               *)
(***************************************************************************)
EXTENDS Sharing, Walk, FiniteSets

WalkInit == Init /\ step = <<"Init">>

IsOvertaken(task, at) == task.step = at /\ task.revision # catalog.revision

WalkNext ==
    /\ Say([objects |-> {<<o.seq, o.maker>> : o \in stored \ condemned}, revision |-> catalog.revision])
    /\ \/ NewObject(Writer) \notin stored /\ Do(<<"Store", volume.base + 1>>, Store)
       \/ /\ Do(<<"Checkpoint", {o.seq : o \in volume.root \ volume'.root}>>, Checkpoint)
          /\ Cardinality(volume'.root) <= 2
       \/ (snapshot.step = "idle" \/ Every(11)) /\ Do(<<"SnapshotBegins">>, SnapshotBegins)
       \/ IsOvertaken(snapshot, "folded") /\ Do(<<"SnapshotConflicts">>, SnapshotBegins)
       \/ Do(<<"SnapshotFolds", snapshot.revision>>, SnapshotFolds)
       \/ Do(<<"SnapshotCommits">>, SnapshotCommits)
       \/ Every(5) /\ Do(<<"SnapshotsAreDeleted">>, SnapshotsAreDeleted)
       \/ /\ Weight(2)
          /\ \/ (collector.step = "idle" \/ Every(13)) /\ Do(<<"List">>, List)
             \/ /\ collector.step = "listed" \/ IsOvertaken(collector, "marked")
                /\ Do(<<"MarkSnapshots">>, MarkSnapshots)
             \/ Do(<<"MarkVolume">>, MarkVolume)
             \/ Do(<<"Condemn">>, Condemn)
=============================================================================
