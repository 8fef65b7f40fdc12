-------------------------------- MODULE Pages -------------------------------
(***************************************************************************)
(* The body of a response, made of cached pages while the object is        *)
(* replaced at the origin.  Pages are named by ETag, and fetched with If-  *)
(* Match, so they are never invalidated.                                   *)
(*                                                                         *)
(* Equal ETags mean equal bytes, so an ETag stands for a page's content.   *)
(* It does not matter which node keeps a page.  The reader's ETag comes    *)
(* from Cache.tla, and may be of any age.  The code is blocks.py and       *)
(* pages.py in impl/origin/cache/pages; pages.toml replays its events.     *)
(***************************************************************************)

CONSTANTS ETag, Place

VARIABLES
    current,    \* the ETag at the origin
    pages,      \* the pages in any node's cache, as [etag, place, content]
    etag,       \* the ETag in the header of the response
    sent        \* its pages so far

vars == <<current, pages, etag, sent>>

NoETag == ""

Init == current = NoETag /\ pages = {} /\ etag = NoETag /\ sent = {}

Replace(version) == current' = version /\ UNCHANGED <<pages, etag, sent>>

(* For this reader or another, ahead of it, or after it has gone.          *)
Fetch(ifMatch, places) ==
    /\ ifMatch = current
    /\ pages' = pages \cup [etag : {ifMatch}, place : places, content : {current}]
    /\ UNCHANGED <<current, etag, sent>>

Evict(some) == pages' = pages \ some /\ UNCHANGED <<current, etag, sent>>

Send(some) ==
    /\ some \subseteq pages
    /\ \A page \in some : page.etag = etag
    /\ sent' = sent \cup some
    /\ UNCHANGED <<current, pages, etag>>

(* After a failed fetch, the node looks the key up again if it has sent    *)
(* nothing.  Otherwise it closes the connection, and the client retries.   *)
Start(version) == sent = {} /\ etag' = version /\ UNCHANGED <<current, pages, sent>>
Close == sent' = {} /\ UNCHANGED <<current, pages, etag>>

Next ==
    \/ \E version \in ETag : Replace(version) \/ Start(version)
    \/ \E version \in ETag, places \in SUBSET Place : Fetch(version, places)
    \/ \E some \in SUBSET pages : Send(some) \/ Evict(some)
    \/ Close

Spec == Init /\ [][Next]_vars

OneVersion == \A page \in sent : page.content = etag

THEOREM NoResponseMixesTwoVersions == Spec => []OneVersion
=============================================================================
