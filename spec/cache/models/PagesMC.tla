------------------------------- MODULE PagesMC ------------------------------
(***************************************************************************)
(* Pages for a few versions of an object, whose pages are sent in order.   *)
(***************************************************************************)
EXTENDS Pages, Naturals, FiniteSets

CONSTANTS ETag, PageCount

MCNext ==
    \/ Close
    \/ \E version \in ETag :
        \/ Replace(version) \/ Start(version)
        \/ \E place \in 1..PageCount : Fetch(version, {place})
    \/ \E page \in pages :
        \/ Evict({page})
        \/ page.place = Cardinality(sent) + 1 /\ Send({page})

MCSpec == Init /\ [][MCNext]_vars

THEOREM NoResponseMixesTwoVersions == MCSpec => []OneVersion

THEOREM TheModelTakesOnlyStepsOfPages == MCSpec => Spec
=============================================================================
