-------------------------------- MODULE S3MC --------------------------------
(***************************************************************************)
(* Bounded models of S3.  Each client sends the requests of its script one *)
(* after the other, and TLC tries every interleaving.  Call 23 is the      *)
(* third request of the second client.                                     *)
(***************************************************************************)
EXTENDS S3Promises, S3Requests

CONSTANT Scripts

ScriptedCalls == UNION { { 10 * n + i : i \in DOMAIN Scripts[n] } : n \in DOMAIN Scripts }
ScriptedRequests == UNION { Range(script) : script \in Range(Scripts) }

IsOver(c) == c \in Sent /\ (c \in DOMAIN calls => calls[c].lost)

(* A client cannot guess an upload id. *)
Scripted(c) ==
    LET r == Scripts[c \div 10][c % 10]
        isKnown == "upload" \in DOMAIN r => r.upload \in store.issued
    IN  IF (c % 10 = 1 \/ IsOver(c - 1)) /\ isKnown THEN {r} ELSE {}

A == <<1, 2, 3>>
B == <<4, 5>>
C == <<6>>

Objects ==
    << <<Put(1, A), Put(1, B), Delete(1)>>,
       <<Get(1), OfRange(2, 2, Get(1)), IfMatch(A, Get(1))>> >>

Conditions ==
    << <<IfNoneMatch(Put(1, A)), IfMatch(A, Put(1, B))>>,
       <<IfNoneMatch(Put(1, C)), IfMatch(A, Put(1, <<7>>)), Get(1)>> >>

Copies ==
    << <<Put(1, A), Damaged(Put(1, C)), Put(1, B)>>,
       <<Copy(1, 2), Get(2)>> >>

Lists ==
    << <<Put(1, A), Put(2, B), Delete(1)>>,
       <<List(Key, 0, 1), List(Key, 1, 1)>> >>

Uploads ==
    << <<Create(1), Part(1, 1, 2, B), Part(1, 1, 1, A), Complete(1, 1, <<A, B>>)>>,
       <<Part(1, 1, 1, C), Abort(1, 1), ListUploads(Key)>> >>

RacingUploads ==
    << <<Create(1), Part(1, 1, 1, A), IfNoneMatch(Complete(1, 1, <<A>>)), Complete(1, 1, <<A>>)>>,
       <<IfNoneMatch(Put(1, B)), Get(1)>> >>

Versions ==
    << <<Put(1, A), Put(1, B), OfVersion(2, Delete(1))>>,
       <<Delete(1), ListVersions(1), OfVersion(1, Get(1))>> >>
=============================================================================
