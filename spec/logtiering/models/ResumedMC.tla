------------------------------ MODULE ResumedMC -----------------------------
(***************************************************************************)
(* To bound its model, Next of Recovery allows no update after a crash.    *)
(* Real pagers go on after their recovery, and so does this model.         *)
(***************************************************************************)
EXTENDS Recovery

ResumedNext ==
    \/ Next
    \/ \E t \in Transaction, p \in Page : Cardinality(Of("update")) < UpdatesMax /\ Update(t, p)

ResumedSpec == Init /\ [][ResumedNext]_vars

THEOREM UpdatesAfterARecoveryAreRecoveredToo ==
    ResumedSpec => [](OnlyWinners /\ HistoryIsRepeated /\ NeverGoesBack /\ UndoneOnce)
=============================================================================
