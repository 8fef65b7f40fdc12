----------------------------- MODULE S3Promises -----------------------------
(***************************************************************************)
(* What applications may conclude from S3.  Most of it is stated as a      *)
(* client would check it: by requests, replies, and which call returned    *)
(* before which other was sent.  Each promise of `tracegen s3` names one   *)
(* of these theorems.  TLC checks them on the models of S3MC; they have no *)
(* proofs.                                                                 *)
(***************************************************************************)
EXTENDS S3, FiniteSets

CONSTANTS
    MaySend(_),     \* the requests that a call may be, now
    MayBeLost,      \* the calls whose clients may give up
    Versioning      \* "unversioned" or "versioned"

VARIABLE history    \* call -> [request, reply, after]; after: the calls that had returned by then

Sent == DOMAIN history
Req(c) == history[c].request
Rep(c) == history[c].reply
Returned == { c \in Sent : Rep(c) # NoReply }
Before(c, d) == c \in history[d].after

(* Ids are opaque, so one choice is as good as all. *)
NextId == Cardinality(store.issued) + 1

ObservedNext ==
    \/ \E c \in Call \ Sent : \E r \in MaySend(c) :
        /\ Invoke(c, r)
        /\ history' = history @@ (c :> [request |-> r, reply |-> NoReply, after |-> Returned])
    \/ \E c \in DOMAIN calls :
        \/ (TakeEffect(c, NextId) \/ Conflict(c)) /\ UNCHANGED history
        \/ c \in MayBeLost /\ GiveUp(c) /\ UNCHANGED history
        \/ \E reply \in Replies(c) :
               Return(c, reply) /\ history' = [history EXCEPT ![c].reply = reply]

Observed ==
    /\ Init /\ store.state = Versioning /\ history = <<>>
    /\ [][ObservedNext]_<<vars, history>>

-----------------------------------------------------------------------------
All(op) == { c \in Sent : Req(c).op = op }
IsOk(c) == Rep(c).status \in 200..299
Ok(op) == { c \in All(op) : IsOk(c) }

(* The writes of a key that were acknowledged, or still may be. *)
Writes(k) == { c \in Sent : Req(c).op \in ObjectWrites /\ Req(c).key = k /\ Rep(c).status < 300 }
Leaves(w) == IF Req(w).op = "PutObject" THEN Req(w).body ELSE NoBody

(* Copies, uploads and deletions of versions have theorems of their own. *)
PlainKeys ==
    { k \in Key : \A w \in Writes(k) :
          Req(w).op \in {"PutObject", "DeleteObject"} /\ Req(w).version = NoId }

(* What the call c may find at a key: anything not certainly replaced before c was sent. *)
Fresh(c, k) ==
    LET earlier == { w \in Writes(k) : Before(w, c) }
        live == { w \in Writes(k) : ~Before(c, w) /\ ~\E x \in earlier : Before(w, x) }
    IN  { Leaves(w) : w \in live } \cup IF earlier = {} THEN {NoBody} ELSE {}

Reads ==
    { c \in All("GetObject") \cup All("HeadObject") :
          Req(c).key \in PlainKeys /\ Req(c).version = NoId /\ Rep(c).status \in {200, 206, 404} }
Found(c) == IF IsOk(c) THEN Rep(c).etag ELSE NoBody

-----------------------------------------------------------------------------
FreshReads == \A c \in Reads : Found(c) \in Fresh(c, Req(c).key)
THEOREM AReadSeesEarlierWritesAndDeletes == Observed => []FreshReads

MonotonicReads ==
    \A c, d \in Reads : (Before(c, d) /\ Req(c).key = Req(d).key /\ IsOk(c)) =>
        \E v, w \in Writes(Req(c).key) :
            Leaves(v) = Found(c) /\ Leaves(w) = Found(d) /\ ~Before(w, v)
THEOREM ReadsNeverGoBackInTime == Observed => []MonotonicReads

Holds(r, body) ==
    CASE r.condition = "none"             -> TRUE
      [] r.condition = "If-None-Match: *" -> body = NoBody
      [] r.condition = "If-Match: *"      -> body # NoBody
      [] r.condition = "If-Match"         -> body = r.etag

(* Whether these calls can be put in an order that explains their replies (Herlihy and Wing). *)
RECURSIVE HasOrder(_, _)
HasOrder(left, body) ==
    \/ left \cap Returned = {}
    \/ \E c \in { first \in left : \A d \in left : ~Before(d, first) } :
        IF Req(c).op \in ObjectWrites
        THEN Holds(Req(c), body) /\ HasOrder(left \ {c}, Leaves(c))
        ELSE Found(c) = body /\ HasOrder(left \ {c}, body)

Linearizable ==
    \A k \in PlainKeys : HasOrder(Writes(k) \cup { c \in Reads : Req(c).key = k }, NoBody)
THEOREM EachKeyIsLinearizable == Observed => []Linearizable

WholeBodies == \A c \in Ok("GetObject") : Req(c).range = <<>> => Rep(c).body = Rep(c).etag
THEOREM AReadReturnsOneWholeObjectWithItsEtag == Observed => []WholeBodies

ExactRanges ==
    \A c \in Ok("GetObject") : Req(c).range # <<>> =>
        LET wanted == (Req(c).range[1]..Req(c).range[2]) \cap DOMAIN Rep(c).etag IN
        Rep(c).body = [i \in 1..Cardinality(wanted) |-> Rep(c).etag[Req(c).range[1] + i - 1]]
THEOREM ARangeHasExactlyTheRequestedBytes == Observed => []ExactRanges

ConditionalReads == \A c \in Ok("GetObject") : Holds(Req(c), Rep(c).etag)
THEOREM AConditionalReadReturnsNoOtherObject == Observed => []ConditionalReads

Durable == [][store' # store => \E c \in DOMAIN calls : IsPending(c) /\ ~IsPending(c)']_vars
THEOREM OnlyRequestsChangeTheStore == Observed => Durable

-----------------------------------------------------------------------------
(* A page speaks for the keys up to its last one, and the last page for all the rest. *)
FreshLists ==
    \A c \in Ok("ListObjects") : \A k \in Req(c).prefix \cap PlainKeys :
        LET entries == Range(Rep(c).entries)
            listed == { e.etag : e \in { each \in entries : each.key = k } }
        IN  (k > Req(c).after /\ (Rep(c).truncated => \E e \in entries : e.key >= k)) =>
                (IF listed = {} THEN {NoBody} ELSE listed) \subseteq Fresh(c, k)
THEOREM AListSeesEarlierWritesAndDeletes == Observed => []FreshLists

OrderedPages ==
    \A c \in Ok("ListObjects") :
        LET page == Rep(c).entries IN
        /\ Len(page) <= Req(c).limit
        /\ \A i \in DOMAIN page : page[i].key > IF i = 1 THEN Req(c).after ELSE page[i - 1].key
THEOREM PagesHaveEachKeyOnceAndInOrder == Observed => []OrderedPages

-----------------------------------------------------------------------------
Winners(k, condition) == { w \in Writes(k) : IsOk(w) /\ Req(w).condition = condition }

OneCreator ==
    \A k \in Key :
        Cardinality(Winners(k, "If-None-Match: *"))
            <= 1 + Cardinality(Writes(k) \cap All("DeleteObject"))
THEOREM OnlyOneClientCreatesAKey == Observed => []OneCreator

OneSuccessor ==
    \A k \in PlainKeys : \A w \in Winners(k, "If-Match") :
        Cardinality({ v \in Winners(k, "If-Match") : Req(v).etag = Req(w).etag })
            <= Cardinality({ v \in Writes(k) : Leaves(v) = Req(w).etag })
THEOREM OnlyOneClientReplacesAnObject == Observed => []OneSuccessor

JustifiedRefusals ==
    \A c \in All("PutObject") : Req(c).key \in PlainKeys =>
        /\ Rep(c).status = 412 => \E body \in Fresh(c, Req(c).key) : ~Holds(Req(c), body)
        /\ Rep(c).status = 409 => \E d \in Sent \ {c} : ~Before(c, d) /\ ~Before(d, c)
THEOREM ARefusalHasItsReason == Observed => []JustifiedRefusals

Stored(k) == { v.body : v \in Range(store.versions[k]) } \ {NoBody}

NoRefusedBodies == \A k \in PlainKeys : Stored(k) \subseteq { Leaves(w) : w \in Writes(k) }
THEOREM ARefusedWriteHasNoEffect == Observed => []NoRefusedBodies

NoDamagedBodies ==
    \A k \in PlainKeys : \A body \in Stored(k) :
        \E w \in All("PutObject") : Req(w).body = body /\ Req(w).intact
THEOREM ADamagedOrPartialBodyIsNeverStored == Observed => []NoDamagedBodies

WholeCopies ==
    \A c \in Ok("CopyObject") \cup Ok("UploadPartCopy") :
        Req(c).source \in PlainKeys => Rep(c).etag \in Fresh(c, Req(c).source)
THEOREM ACopyHasTheBodyOfItsSource == Observed => []WholeCopies

-----------------------------------------------------------------------------
Completions == All("CompleteMultipartUpload")

AtomicUploads ==
    \A k \in Key : Writes(k) \subseteq Completions =>
        Stored(k) \subseteq { Joined(Req(w).parts) : w \in Writes(k) }
THEOREM AnUploadAppearsAllAtOnce == Observed => []AtomicUploads

FinalAborts ==
    \A a \in Ok("AbortMultipartUpload"), c \in Ok("CompleteMultipartUpload") \cup Ok("UploadPart") :
        (Req(a).upload = Req(c).upload /\ Req(a).key = Req(c).key) => ~Before(a, c)
THEOREM AnAbortedUploadIsOver == Observed => []FinalAborts

ListedUploads ==
    \A l \in Ok("ListMultipartUploads"), c \in Ok("CreateMultipartUpload") :
        LET u == Rep(c).upload
            ends == { e \in Completions \cup All("AbortMultipartUpload") : Req(e).upload = u }
        IN  IF u \in Rep(l).uploads
            THEN ~\E e \in ends : IsOk(e) /\ Before(e, l)
            ELSE (Before(c, l) /\ Req(c).key \in Req(l).prefix) => \E e \in ends : ~Before(l, e)
THEOREM ExactlyTheOpenUploadsAreListed == Observed => []ListedUploads

-----------------------------------------------------------------------------
OrderedVersions ==
    \A l \in Ok("ListObjectVersions") : \A v, w \in Ok("PutObject") :
        \A i, j \in DOMAIN Rep(l).versions :
            (/\ Rep(l).versions[i].id = Rep(v).version
             /\ Rep(l).versions[j].id = Rep(w).version
             /\ Before(v, w)) => j <= i
THEOREM VersionsAreListedNewestFirst == Observed => []OrderedVersions

KeptVersions ==
    Versioning = "versioned" => \A w \in Ok("PutObject") :
        \/ [id |-> Rep(w).version, body |-> Req(w).body] \in Range(store.versions[Req(w).key])
        \/ \E d \in All("DeleteObject") : Req(d).version = Rep(w).version
THEOREM ADeleteMarkerKeepsTheVersionsBelowIt == Observed => []KeptVersions
=============================================================================
