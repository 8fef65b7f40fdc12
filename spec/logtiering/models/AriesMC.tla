------------------------------- MODULE AriesMC ------------------------------
(***************************************************************************)
(* Recovery with a bound on its updates.  Crashes need no bound, because   *)
(* each update is undone only once.                                        *)
(***************************************************************************)
EXTENDS Recovery

CONSTANT UpdatesMax

Bounded == Cardinality(Of("update")) <= UpdatesMax

(* ChangePage leads to no new state, so the larger models save its cost by *)
(* replacing PageValue with this set.                                      *)
NoValues == {}

(* Once a page has all its logged changes, no record or image alters it.   *)
CurrentPagesStay ==
    \A p \in Page, lsn \in 0..Len(wal), value \in PageValue :
        LET isCurrent == \A change \in Changes : wal[change].page = p => change <= pool[p].lsn
        IN  isCurrent /\ MayChangePage(p, pool[p].lsn, lsn, value) => value = pool[p].value

THEOREM ApplyingARecordAgainIsHarmless == Spec => []CurrentPagesStay
=============================================================================
