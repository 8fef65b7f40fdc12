----------------------------- MODULE MirrorWalk -----------------------------
(***************************************************************************)
(* Random behaviours of Mirror: see Walk.  The node may crash between any  *)
(* two writes, and any write of a copy may fail.                           *)
(*                                                                         *)
(* The code keeps its copies in the order in which they were made.  Here   *)
(* that is the order of their disks, because a copy is made only on a disk *)
(* above all others in use.                                                *)
(***************************************************************************)
EXTENDS Mirror, Walk

VARIABLE round  \* the table in memory was "found" by a start, is the "first" to exclude a disk, or is "final"

WalkInit == Init /\ round = "final" /\ step = <<"Init">>

IsLast(d, set) == d \in set /\ \A e \in set : e <= d
Newest(set) == {d \in set : \A e \in set : label[e].sequence <= label[d].sequence}

IsNextCopy(d) == unwritten = {} /\ IF phase = "align" THEN IsFirst(d, todo) ELSE IsLast(d, todo)
IsNextLabel(d) == IsFirst(d, IF round = "found" THEN unwritten ELSE Newest(unwritten))
IsRecording == serving # {} /\ ~isRecorded /\ todo = {} /\ phase # "align"
MustRewrite == round = "first" \/ ~ENABLED Record

Commits ==
    \/ Weight(3) /\ Do(<<"Begin", issued + 1>>, Begin)
    \/ Do(<<"Acknowledge">>, Acknowledge)
    \/ Do(<<"Refuse">>, Refuse)
    \/ Do(<<"Aligned">>, Aligned)
    \/ \E d \in {e \in Disk : IsNextCopy(e)} :
        \/ Weight(4) /\ Do(<<"Apply", d>>, Apply(d))
        \/ Do(<<"Undo", d>>, Undo(d))
        \/ Do(<<"Align", d>>, Align(d))
        \/ Do(<<"Full", d, "writing">>, Full)
        \/ Every(4) /\ Do(<<"Drop", d, "writing">>, Drop(d))
        \/ Every(7) /\ phase # "align" /\ Do(<<"Fail", d, "writing">>, Fail(d))

BetweenCommits(d) ==
    \/ Every(11) /\ d \in copies /\ Do(<<"Drop", d, "idle">>, Drop(d))
    \/ Every(13) /\ Do(<<"Fail", d, "idle">>, Fail(d))
    \/ Weight(4) /\ IsLast(d, copies \cup {d}) /\ Do(<<"BeginCopy", d>>, BeginCopy(d))
    \/ Weight(3) /\ d \in joining /\ Do(<<"EndCopy", d>>, EndCopy)

(* The node needs a copy to start.  An excluded disk with a table as new as *)
(* the newest is left out, because IsNextLabel does not know its turn.      *)
Starts(present, newest) ==
    /\ IsFirst(newest, Newest(present))
    /\ label[newest].copies \cap present # {}
    /\ label[newest].excluded \cap Newest(present) = {}
    /\ Weight(IF present = Disk THEN 6 ELSE 1)
    /\ Do(<<"Start", present>>, Start(present, newest))

WalkNext ==
    /\ Say([rows   |-> UNION {{<<d, db[d][i]>> : i \in DOMAIN db[d]} : d \in Disk \ partial},
            labels |-> label])
    /\ \/ /\ \/ Commits
             \/ Serves /\ \E d \in Disk : BetweenCommits(d)
             \/ \E d \in Disk : IsNextLabel(d) /\ Weight(4) /\ Do(<<"Write", d>>, Write(d))
             \/ IsRecording /\ ~MustRewrite /\ Do(<<"Record", copies>>, Record)
             \/ Every(3) /\ todo \cup unwritten # {} /\ Do(<<"Crash">>, Crash)
          /\ UNCHANGED round
       \/ /\ IsRecording /\ MustRewrite
          /\ Do(<<"Rewrite">>, Rewrite(IF table.sequence < least THEN table.copies ELSE copies))
          /\ round' = IF table'.excluded \subseteq table.excluded THEN "final" ELSE "first"
       \/ serving = {} /\ round' = "found" /\ \E present \in SUBSET Disk, d \in Disk : Starts(present, d)
=============================================================================
