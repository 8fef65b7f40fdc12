------------------------------ MODULE S3Faults ------------------------------
(***************************************************************************)
(* The faults that `tracegen app` injects.  Each is a special case of a    *)
(* step of S3, so this module lets clients see nothing that S3 forbids.    *)
(* The 409 is the action Conflict of S3 itself (PutObject, "IfMatch" and   *)
(* "IfNoneMatch": "If a conflicting operation occurs during the upload").  *)
(* A lasting fault is the same action at each attempt.  No action depends  *)
(* on how earlier calls have ended, so S3 allows any number of them.       *)
(*                                                                         *)
(* A citation names an operation or type of the Amazon S3 API Reference,   *)
(* and then its section or field, as botocore 1.44.5 ships them.           *)
(***************************************************************************)
EXTENDS S3

IsAwaited(c) == c \in DOMAIN calls /\ ~calls[c].lost

(* A read or a refusal is decided now.  A pending call has seen the current *)
(* store, so this only chooses early among the replies that S3 allows.      *)
Evaluate(c, reply) ==
    /\ IsPending(c)
    /\ [reply |-> reply] \in Outcomes(store, {store}, calls[c].request, NoId)
    /\ calls' = [calls EXCEPT ![c] = Decided(@, reply)]
    /\ UNCHANGED store

(* The store executes a call, and its reply is on the way. *)
Execute(c, id, reply) ==
    \/ Evaluate(c, reply)
    \/ /\ c \in DOMAIN calls /\ calls[c].request.op \notin {"GetObject", "ListObjects"} \* for speed
       /\ TakeEffect(c, id)
       /\ calls'[c].reply = reply

(* 500.  Error, "Code", InternalError: "We encountered an internal error.  Please try again." *)
(* The reference does not promise that the request had no effect, so it may have had one.     *)
ServerError(c) == IsAwaited(c) /\ GiveUp(c)

(* 503.  Error, "Code", SlowDown: "Reduce your request rate."  To be *)
(* cautious, only a request that has not been executed is throttled. *)
SlowDown(c) == IsAwaited(c) /\ IsPending(c) /\ GiveUp(c)

(* The connection is reset, the client's timeout expires, or the client *)
(* is killed.  No store can prevent these, before or after the effect.  *)
Disconnect(c) == IsAwaited(c) /\ GiveUp(c)

(* CopyObject, "Response and special errors", and the description of CompleteMultipartUpload: *)
(* a "200 OK response can contain either a success or an error".  The reference does not      *)
(* repeat this for UploadPartCopy, but botocore expects it (_should_handle_200_error).        *)
ErrorIn200(c) ==
    /\ ServerError(c)
    /\ "source" \in DOMAIN calls[c].request \/ calls[c].request.op = "CompleteMultipartUpload"

(* The connection breaks within the response, which is then shorter than *)
(* it has declared (GetObject, "ContentLength").                         *)
TruncatedBody(c) == Disconnect(c) /\ ~IsPending(c)

(* A request that was delayed on its way is executed after the client has given up. *)
LandLate(c, id, reply) == c \in DOMAIN calls /\ calls[c].lost /\ Execute(c, id, reply)

(* ListObjectsV2, "MaxKeys": "The response might contain fewer keys but *)
(* will never contain more."  The reference states no minimum.          *)
ShortPage(c, page) == Evaluate(c, page) /\ page.truncated

(* DeleteObjects "returns the result of that delete, success or failure" for each *)
(* key (its description, and "Errors").  The call c is the delete of one key.     *)
PartialDelete(c) == ServerError(c) /\ IsPending(c) /\ calls[c].request.op = "DeleteObject"

(* Error, "Code": AccessDenied (403) and ExpiredToken (400).  A policy may change, and a      *)
(* token may expire, between any two requests.  S3 leaves access control out, so a denial is  *)
(* two of its steps: the call ends while it is pending, and is then decided without any       *)
(* effect.  After Discard it cannot land late, so a denied request is never applied.          *)
Deny(c) == IsAwaited(c) /\ IsPending(c) /\ GiveUp(c)

Discard(c) ==
    /\ IsPending(c) /\ calls[c].lost
    /\ calls' = [calls EXCEPT ![c] = Decided(@, Status(403))]
    /\ UNCHANGED store

(* The type AbortIncompleteMultipartUpload: a lifecycle rule aborts an upload that is still   *)
(* open.  The call c is that abort.  Later requests for the upload get 404, as after any other. *)
ExpireUpload(c, reply) ==
    /\ IsPending(c) /\ calls[c].request.op = "AbortMultipartUpload"
    /\ Execute(c, NoId, reply)

(* A message is held back, or a client is paused.  S3 sets no deadline for any step. *)
Wait == UNCHANGED vars
=============================================================================
