-------------------------------- MODULE Pages -------------------------------
(***************************************************************************)
(* The body of a response, made of cached pages while the object is        *)
(* replaced at the origin.  Pages are named by ETag, and fetched with If-  *)
(* Match, so they are never invalidated.                                   *)
(*                                                                         *)
(* Equal ETags mean equal bytes, so an ETag stands for a page's content.   *)
(* It does not matter which node keeps a page.  The reader's ETag comes    *)
(* from Cache.tla, and may be of any age.  The code is blocks.py and       *)
(* pages.py in impl/origin/pages; it writes no trace.                      *)
(***************************************************************************)
EXTENDS Naturals, Sequences

CONSTANTS ETag, PageCount

VARIABLES
    current,    \* the ETag at the origin
    pages,      \* the pages in any node's cache
    etag,       \* the ETag in the header of the response
    sent        \* the contents of its pages so far

vars == <<current, pages, etag, sent>>

Init == current \in ETag /\ pages = {} /\ etag \in ETag /\ sent = <<>>

Replace == current' \in ETag /\ UNCHANGED <<pages, etag, sent>>

(* For this reader or another, ahead of it, or after it has gone.          *)
Fetch(ifMatch, number) ==
    /\ ifMatch = current
    /\ pages' = pages \cup {[etag |-> ifMatch, number |-> number, content |-> current]}
    /\ UNCHANGED <<current, etag, sent>>

Evict(page) == pages' = pages \ {page} /\ UNCHANGED <<current, etag, sent>>

Send(page) ==
    /\ page.etag = etag
    /\ page.number = Len(sent) + 1
    /\ sent' = Append(sent, page.content)
    /\ UNCHANGED <<current, pages, etag>>

(* After a failed fetch, the node looks the key up again if it has sent    *)
(* nothing.  Otherwise it closes the connection, and the client retries.   *)
StartAgain == sent = <<>> /\ etag' \in ETag /\ UNCHANGED <<current, pages, sent>>
Close == sent' = <<>> /\ UNCHANGED <<current, pages, etag>>

Next ==
    \/ Replace \/ StartAgain \/ Close
    \/ \E ifMatch \in ETag, number \in 1..PageCount : Fetch(ifMatch, number)
    \/ \E page \in pages : Evict(page) \/ Send(page)

Spec == Init /\ [][Next]_vars

OneVersion == \A number \in DOMAIN sent : sent[number] = etag

THEOREM NoResponseMixesTwoVersions == Spec => []OneVersion
=============================================================================
