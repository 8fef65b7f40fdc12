--------------------------------- MODULE S3 ---------------------------------
(***************************************************************************)
(* One S3 bucket as its clients see it: which replies may follow which     *)
(* requests.  It says nothing about how a store is built.                  *)
(*                                                                         *)
(* Part 1 has the data.  Part 2 gives the outcomes of each request on a    *)
(* store that does nothing else.  Part 3 adds concurrent clients and lost  *)
(* replies.  S3Promises states what applications may conclude from it, and *)
(* S3Faults names the ways in which a call can go wrong.                   *)
(*                                                                         *)
(* The sources are the Amazon S3 API Reference, whose operation names are  *)
(* used here, and these sections of the User Guide: "Amazon S3 data        *)
(* consistency model", "Conditional writes", "Concurrent multipart upload  *)
(* operations" and "Working with delete markers".  README.md lists what is *)
(* left out.                                                               *)
(***************************************************************************)
EXTENDS Integers, Sequences, TLC

CONSTANTS
    Key,        \* numbers, ordered as the keys' UTF-8 bytes are
    Id,         \* the version ids and upload ids that the store may issue
    Call,       \* names for calls: each request that any client sends has its own
    AnyRequest  \* the requests that clients may send: records with the fields that part 2 reads

NoId == 0       \* no id was given; also the id of the "null" version

ASSUME Key \subseteq Nat \ {0} /\ Id \subseteq Nat \ {NoId}

VARIABLES
    store,      \* the bucket: see Empty
    calls       \* the calls in flight: see Invoke

vars == <<store, calls>>

Range(f) == { f[x] : x \in DOMAIN f }
Without(f, x) == [y \in DOMAIN f \ {x} |-> f[y]]
Reverse(s) == [i \in 1..Len(s) |-> s[Len(s) + 1 - i]]

-----------------------------------------------------------------------------
(* PART 1: DATA                                                            *)
(*                                                                         *)
(* A body is a sequence of positive numbers, which stands for an object's  *)
(* bytes together with its metadata.  An ETag or a checksum identifies a   *)
(* body, so here it is the body.  Hence If-Match cannot tell that an       *)
(* object was replaced and then restored.                                  *)

NoBody == <<0>>     \* of a delete marker, and of a key without versions

Empty(state) ==
    [state    |-> state,                \* "absent", "unversioned" or "versioned"
     versions |-> [k \in Key |-> <<>>], \* each is [id, body]; the oldest comes first
     uploads  |-> <<>>,                 \* upload id -> [key, parts, overtaken]
     issued   |-> {}]                   \* an id is never issued twice

Latest(s, k) ==
    LET all == s.versions[k]
    IN  IF all = <<>> THEN [id |-> NoId, body |-> NoBody] ELSE all[Len(all)]

Current(s, k) == Latest(s, k).body

(* The store after a write.  Writing NoBody deletes: with versioning, by a delete marker. *)
Written(s, k, body, id) ==
    [s EXCEPT
        !.versions[k] =
            IF s.state = "versioned" THEN Append(@, [id |-> id, body |-> body])
            ELSE IF body = NoBody THEN <<>>
            ELSE <<[id |-> NoId, body |-> body]>>,
        !.issued = IF s.state = "versioned" THEN @ \cup {id} ELSE @,
        !.uploads =
            [u \in DOMAIN s.uploads |->
                [s.uploads[u] EXCEPT !.overtaken = @ \/ s.uploads[u].key = k]]]

-----------------------------------------------------------------------------
(* PART 2: REQUESTS                                                        *)
(*                                                                         *)
(* Each operator is the set of possible outcomes of the request r on the   *)
(* store s.  An outcome has a reply, and the next store if it is a write.  *)
(* `id` is an unused id.  `seen` is the set of all states that the store   *)
(* has been in since the request was sent.                                 *)

Status(code) == [status |-> code]
Respond(reply) == { [reply |-> reply] }
Refuse(code) == Respond(Status(code))
Change(s, reply) == { [reply |-> reply, store |-> s] }
IsWrite(outcome) == "store" \in DOMAIN outcome

Write(s, k, body, id) ==
    LET next == Written(s, k, body, id)
        code == IF body = NoBody THEN 204 ELSE 200
    IN  Change(next, [status |-> code, etag |-> body, version |-> Latest(next, k).id])

(* A delete marker counts as no object.  To If-Match without an object, Amazon *)
(* replies 404 and RFC 9110 asks for 412, so clients have to expect both.      *)
(* Only a read may name an ETag in If-None-Match (GetObject, "IfNoneMatch").   *)
Provided(r, found, outcomes) ==
    CASE r.condition = "none" -> outcomes
      [] r.condition = "If-None-Match: *" -> IF found = NoBody THEN outcomes ELSE Refuse(412)
      [] r.condition = "If-None-Match" -> IF found = r.etag THEN Refuse(304) ELSE outcomes
      [] r.condition \in {"If-Match", "If-Match: *"} ->
            IF found = NoBody THEN Refuse(404) \cup Refuse(412)
            ELSE IF r.condition = "If-Match" /\ found # r.etag THEN Refuse(412)
            ELSE outcomes

(* A body is intact if all of it arrived and it matches its checksums.  The *)
(* condition is evaluated with the write, however long the body took to     *)
(* come.                                                                    *)
PutObject(s, r, id) ==
    IF ~r.intact THEN Refuse(400)
    ELSE Provided(r, Current(s, r.key), Write(s, r.key, r.body, id))

(* Deleting what is not there succeeds.  DeleteObjects is one such call for each key. *)
DeleteObject(s, r, id) ==
    LET IsOther(version) == version.id # r.version IN
    IF r.version = NoId
    THEN Provided(r, Current(s, r.key), Write(s, r.key, NoBody, id))
    ELSE Change([s EXCEPT !.versions[r.key] = SelectSeq(@, IsOther)], Status(204))

(* r.range is <<first, last>>, counted from 1, or <<>>.  It may reach beyond the end. *)
Serve(r, body) ==
    LET last == IF r.range[2] < Len(body) THEN r.range[2] ELSE Len(body) IN
    IF r.op = "HeadObject" THEN Respond([status |-> 200, etag |-> body])
    ELSE IF r.range = <<>> THEN Respond([status |-> 200, etag |-> body, body |-> body])
    ELSE IF r.range[1] > Len(body) THEN Refuse(416)
    ELSE Respond([status |-> 206, etag |-> body, body |-> SubSeq(body, r.range[1], last)])

(* Also HeadObject.  A condition names an ETag. *)
GetObject(s, r) ==
    LET named == { v \in Range(s.versions[r.key]) : v.id = r.version }
        body == IF r.version = NoId THEN Current(s, r.key) ELSE (CHOOSE v \in named : TRUE).body
    IN  IF r.version # NoId /\ named = {} THEN Refuse(404)
        ELSE IF r.version # NoId /\ body = NoBody THEN Refuse(405)
        ELSE Provided(r, body, IF body = NoBody THEN Refuse(404) ELSE Serve(r, body))

(* CopyObject, "CopySourceIfMatch" and "CopySourceIfNoneMatch".  Both fields are optional. *)
IsWrongSource(r, body) ==
    \/ "sourceIs" \in DOMAIN r /\ body # r.sourceIs
    \/ "sourceIsNot" \in DOMAIN r /\ body = r.sourceIsNot

(* Nothing is atomic across keys: a copy reads its source first, and writes later. *)
FromSource(seen, r, Copy(_)) ==
    UNION { IF body = NoBody THEN Refuse(404)
            ELSE IF IsWrongSource(r, body) THEN Refuse(412)
            ELSE Copy(body)
            : body \in { Current(earlier, r.source) : earlier \in seen } }

(* r.condition applies to the destination (CopyObject, "IfMatch" and "IfNoneMatch"). *)
CopyObject(s, seen, r, id) ==
    FromSource(seen, r, LAMBDA body : Provided(r, Current(s, r.key), Write(s, r.key, body, id)))

-----------------------------------------------------------------------------
(* Multipart uploads.  Parts belong to the upload, and no read of the key sees them. *)

CreateMultipartUpload(s, r, id) ==
    LET upload == [key |-> r.key, parts |-> <<>>, overtaken |-> FALSE] IN
    Change([s EXCEPT !.uploads = (id :> upload) @@ @, !.issued = @ \cup {id}],
           [status |-> 200, upload |-> id])

IsOpen(s, r) == r.upload \in DOMAIN s.uploads /\ s.uploads[r.upload].key = r.key
Closed(s, r) == [s EXCEPT !.uploads = Without(@, r.upload)]

(* A part replaces an earlier one of its number.  One that was in *)
(* flight when the upload ended may succeed, but has no effect.   *)
UploadPart(s, r, body) ==
    IF ~IsOpen(s, r) THEN Refuse(404)
    ELSE Change([s EXCEPT !.uploads[r.upload].parts = (r.number :> body) @@ @],
                [status |-> 200, etag |-> body])

UploadPartCopy(s, seen, r) == FromSource(seen, r, LAMBDA body : UploadPart(s, r, body))

RECURSIVE Joined(_)
Joined(parts) == IF parts = <<>> THEN <<>> ELSE Head(parts).etag \o Joined(Tail(parts))

(* r.parts is a sequence of [number, etag].  Beware: a write that came after the upload *)
(* was created may take precedence.  The completion succeeds, and is never visible.     *)
CompleteMultipartUpload(s, r, id) ==
    LET upload == s.uploads[r.upload]
        isValid ==
            /\ r.parts # <<>>
            /\ \A i \in 2..Len(r.parts) : r.parts[i - 1].number < r.parts[i].number
            /\ \A p \in Range(r.parts) :
                   p.number \in DOMAIN upload.parts /\ upload.parts[p.number] = p.etag
        completed == Write(Closed(s, r), r.key, Joined(r.parts), id)
        superseded ==
            IF upload.overtaken /\ r.condition = "none" /\ s.state = "unversioned"
            THEN { [o EXCEPT !.store = Closed(s, r)] : o \in completed }
            ELSE {}
    IN  IF ~IsOpen(s, r) THEN Refuse(404)
        ELSE IF ~isValid THEN Refuse(400)
        ELSE Provided(r, Current(s, r.key), completed \cup superseded)

AbortMultipartUpload(s, r) ==
    IF IsOpen(s, r) THEN Change(Closed(s, r), Status(204)) ELSE Refuse(404) \cup Respond(Status(204))

-----------------------------------------------------------------------------
(* Lists.  r.prefix is the set of the keys that begin with the prefix. *)

(* A listing is not a snapshot: each key may be looked up at a different instant. *)
RECURSIVE Listings(_, _)
Listings(seen, keys) ==
    IF keys = {} THEN { <<>> }
    ELSE LET k == CHOOSE first \in keys : \A other \in keys : first <= other
             Entry(body) == IF body = NoBody THEN <<>> ELSE <<[key |-> k, etag |-> body]>>
         IN  { Entry(Current(s, k)) \o rest : s \in seen, rest \in Listings(seen, keys \ {k}) }

(* With a delimiter, r.common maps each key that contains it to its common prefix, which is  *)
(* numbered like a key.  A common prefix counts as one entry, and is left out unless it      *)
(* comes after r.after (ListObjectsV2, "CommonPrefixes" and "Delimiter").                    *)
RolledUp(all, r) ==
    LET Name(i) == IF all[i].key \in DOMAIN r.common THEN r.common[all[i].key] ELSE all[i].key
        Entry(i) == IF all[i].key \in DOMAIN r.common THEN [key |-> Name(i), etag |-> NoBody] ELSE all[i]
        IsShown(i) == Name(i) > r.after /\ (i > 1 => Name(i - 1) # Name(i))
        shown == SelectSeq([i \in 1..Len(all) |-> i], IsShown)
    IN  IF "common" \in DOMAIN r THEN [n \in 1..Len(shown) |-> Entry(shown[n])] ELSE all

(* Also ListObjectsV2: a marker and a continuation token both stand for r.after, the last key *)
(* of the page before.  A page may be short, or even empty.  Only `truncated` tells the end.  *)
ListObjects(seen, r) ==
    LET Page(all, n, more) == [status |-> 200, entries |-> SubSeq(all, 1, n), truncated |-> more]
        Pages(all) ==
            { Page(all, n, TRUE) : n \in { m \in 0..Len(all) : m <= r.limit } }
            \cup IF Len(all) <= r.limit THEN { Page(all, Len(all), FALSE) } ELSE {}
        listings == Listings(seen, { k \in r.prefix : k > r.after })
        rolledUp == { RolledUp(all, r) : all \in listings }
    IN  UNION { Respond(page) : page \in UNION { Pages(all) : all \in rolledUp } }

(* Of one key, newest first.  SDKs return versions and delete markers as separate lists. *)
ListObjectVersions(s, r) ==
    LET all == Reverse(s.versions[r.key]) IN
    Respond([status   |-> 200,
             versions |-> SelectSeq(all, LAMBDA v : v.body # NoBody),
             markers  |-> SelectSeq(all, LAMBDA v : v.body = NoBody),
             latest   |-> Latest(s, r.key).id])

ListMultipartUploads(s, r) ==
    Respond([status |-> 200, uploads |-> { u \in DOMAIN s.uploads : s.uploads[u].key \in r.prefix }])

-----------------------------------------------------------------------------
(* The bucket itself. *)

CreateBucket(s) ==
    IF s.state = "absent" THEN Change([s EXCEPT !.state = "unversioned"], Status(200))
    ELSE Refuse(409)

DeleteBucket(s) ==
    IF \E k \in Key : s.versions[k] # <<>> THEN Refuse(409)
    ELSE Change([s EXCEPT !.state = "absent", !.uploads = <<>>], Status(204))

PutBucketVersioning(s) == Change([s EXCEPT !.state = "versioned"], Status(200))

Outcomes(s, seen, r, id) ==
    IF r.op = "CreateBucket" THEN CreateBucket(s)
    ELSE IF s.state = "absent" THEN Refuse(404)
    ELSE CASE r.op = "GetObject"               -> GetObject(s, r)
           [] r.op = "HeadObject"              -> GetObject(s, r)
           [] r.op = "PutObject"               -> PutObject(s, r, id)
           [] r.op = "DeleteObject"            -> DeleteObject(s, r, id)
           [] r.op = "CopyObject"              -> CopyObject(s, seen, r, id)
           [] r.op = "CreateMultipartUpload"   -> CreateMultipartUpload(s, r, id)
           [] r.op = "UploadPart"              -> UploadPart(s, r, r.body)
           [] r.op = "UploadPartCopy"          -> UploadPartCopy(s, seen, r)
           [] r.op = "CompleteMultipartUpload" -> CompleteMultipartUpload(s, r, id)
           [] r.op = "AbortMultipartUpload"    -> AbortMultipartUpload(s, r)
           [] r.op = "ListObjects"             -> ListObjects(seen, r)
           [] r.op = "ListObjectVersions"      -> ListObjectVersions(s, r)
           [] r.op = "ListMultipartUploads"    -> ListMultipartUploads(s, r)
           [] r.op = "HeadBucket"              -> Respond(Status(200))
           [] r.op = "GetBucketLocation"       -> Respond(Status(200))
           [] r.op = "DeleteBucket"            -> DeleteBucket(s)
           [] r.op = "PutBucketVersioning"     -> PutBucketVersioning(s)

-----------------------------------------------------------------------------
(* PART 3: CONCURRENT CLIENTS                                              *)
(*                                                                         *)
(* S3 has no sessions: it does not matter which client sends a request, or *)
(* to which address.  A call is an interval from Invoke to Return.  A      *)
(* write takes effect at one instant within it.  A read or a refusal       *)
(* reflects the store at some instant within it.                           *)

NoReply == Status(0)
IsPending(c) == c \in DOMAIN calls /\ calls[c].reply = NoReply
Decided(call, reply) == [call EXCEPT !.reply = reply, !.seen = {}]

Init ==
    /\ store \in { Empty("unversioned"), Empty("versioned") }
    /\ calls = <<>>

Invoke(c, r) ==
    /\ c \notin DOMAIN calls
    /\ calls' = calls @@ (c :> [request |-> r, reply |-> NoReply, seen |-> {store}, lost |-> FALSE])
    /\ UNCHANGED store

TakeEffect(c, id) ==
    /\ IsPending(c)
    /\ id \notin store.issued
    /\ \E outcome \in Outcomes(store, calls[c].seen, calls[c].request, id) :
        /\ IsWrite(outcome)
        /\ store' = outcome.store
        /\ calls' = [d \in DOMAIN calls |->
               IF d = c THEN Decided(calls[c], outcome.reply)
               ELSE IF IsPending(d) THEN [calls[d] EXCEPT !.seen = @ \cup {outcome.store}]
               ELSE calls[d]]

ObjectWrites == {"PutObject", "DeleteObject", "CopyObject", "CompleteMultipartUpload"}

(* 412 means that the condition was false.  409 says nothing about the *)
(* condition: another write interfered, and the client should retry.   *)
Conflict(c) ==
    LET r == calls[c].request
        IsRival(d) == calls[d].request.op \in ObjectWrites /\ calls[d].request.key = r.key
    IN
    /\ IsPending(c)
    /\ r.op \in ObjectWrites /\ r.condition # "none"
    /\ \/ \E d \in DOMAIN calls \ {c} : IsRival(d)
       \/ r.op = "CompleteMultipartUpload" /\ IsOpen(store, r) /\ store.uploads[r.upload].overtaken
    /\ calls' = [calls EXCEPT ![c] = Decided(@, Status(409))]
    /\ UNCHANGED store

(* The replies that the client may receive now. *)
Replies(c) ==
    LET call == calls[c]
        outcomes == UNION { Outcomes(s, call.seen, call.request, NoId) : s \in call.seen }
    IN  IF call.lost THEN {}
        ELSE IF ~IsPending(c) THEN {call.reply}
        ELSE { o.reply : o \in { each \in outcomes : ~IsWrite(each) } }

Return(c, reply) ==
    /\ reply \in Replies(c)
    /\ calls' = Without(calls, c)
    /\ UNCHANGED store

(* A timeout, a broken connection or a 5xx: the outcome is unknown.  The call stays *)
(* in flight, so a write may have taken effect, may do so at any time, or never.    *)
GiveUp(c) ==
    /\ calls' = [calls EXCEPT ![c].lost = TRUE]
    /\ UNCHANGED store

(* There is no step for a crash or a loss of power, as clients may see only GiveUp of it. *)
Next ==
    \/ \E c \in Call, r \in AnyRequest : Invoke(c, r)
    \/ \E c \in DOMAIN calls :
        \/ \E id \in Id : TakeEffect(c, id)
        \/ Conflict(c)
        \/ \E reply \in Replies(c) : Return(c, reply)
        \/ GiveUp(c)

Spec == Init /\ [][Next]_vars
=============================================================================
